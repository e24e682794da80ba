//! Labels and annotations that ask a Kubernetes add-on to act. Raftsman has no admission webhooks or operators, so nothing does.

use proto::meta_v1::ObjectMeta;

const MESH: &str = "no service mesh proxy is injected; connect directly, and restrict traffic with a NetworkPolicy";
const SIDECAR: &str = "no sidecar or agent is injected; add it to the Pod's initContainers or to the image";
const SECRETS: &str = "no secrets are injected; mount a Secret, or fetch them in an init container";
const CLOUD_IDENTITY: &str = "no cloud credentials are injected; put them in a Secret, and mount it or use envFrom";
const GANG: &str = "Pod groups are not supported; use a Job with spec.scheduling.schedulingPolicy.gang";
const NETWORK: &str = "CNI plugins do not run here; use hostNetwork to reach the node's other interfaces";
const BANDWIDTH: &str = "bandwidth is not limited; limit it in the application";
const APPARMOR: &str = "no AppArmor profile is applied; restrict the container with seccompProfile and capabilities";

/// Keys and their advice. A key that ends in `-` or `/` is a prefix.
const KEYS: &[(&str, &str)] = &[
    ("sidecar.istio.io/inject", MESH),
    ("istio-injection", MESH),
    ("istio.io/rev", MESH),
    ("istio.io/dataplane-mode", MESH),
    ("linkerd.io/inject", MESH),
    ("consul.hashicorp.com/connect-inject", MESH),
    ("kuma.io/sidecar-injection", MESH),
    ("dapr.io/enabled", SIDECAR),
    ("sidecar.opentelemetry.io/inject", SIDECAR),
    ("instrumentation.opentelemetry.io/inject-", SIDECAR),
    ("vault.hashicorp.com/agent-inject", SECRETS),
    ("openbao.org/agent-inject", SECRETS),
    ("vault.security.banzaicloud.io/vault-addr", SECRETS),
    ("org.infisical.com/inject", SECRETS),
    ("operator.1password.io/inject", SECRETS),
    ("eks.amazonaws.com/role-arn", CLOUD_IDENTITY),
    ("iam.amazonaws.com/role", CLOUD_IDENTITY),
    ("iam.gke.io/gcp-service-account", CLOUD_IDENTITY),
    ("azure.workload.identity/use", CLOUD_IDENTITY),
    ("azure.workload.identity/client-id", CLOUD_IDENTITY),
    ("aadpodidbinding", CLOUD_IDENTITY),
    ("scheduling.k8s.io/group-name", GANG),
    ("scheduling.x-k8s.io/pod-group", GANG),
    ("k8s.v1.cni.cncf.io/networks", NETWORK),
    ("kubernetes.io/ingress-bandwidth", BANDWIDTH),
    ("kubernetes.io/egress-bandwidth", BANDWIDTH),
    ("container.apparmor.security.beta.kubernetes.io/", APPARMOR),
];

/// Values that opt out of an add-on.
const OFF: [&str; 6] = ["", "false", "disabled", "off", "none", "unconfined"];

/// The warnings for the metadata at the field path `at`.
pub fn add_ons(metadata: &ObjectMeta, at: &str) -> Vec<String> {
    let mut warnings = Vec::new();
    for (field, entries) in [("labels", &metadata.labels), ("annotations", &metadata.annotations)] {
        for (key, _) in entries.iter().filter(|(_, value)| !OFF.iter().any(|off| value.eq_ignore_ascii_case(off))) {
            let matches = |known: &str| key == known || (known.ends_with(['-', '/']) && key.starts_with(known));
            if let Some((_, advice)) = KEYS.iter().find(|(known, _)| matches(known)) {
                warnings.push(format!("{at}.{field}[{key}]: {advice}"));
            }
        }
    }
    warnings
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_request_for_an_add_on_is_reported() {
        let count = |key: &str, value: &str| {
            let annotations = [(key.to_owned(), value.to_owned())].into();
            add_ons(&ObjectMeta { annotations, ..ObjectMeta::default() }, "metadata").len()
        };
        assert_eq!(count("sidecar.istio.io/inject", "true"), 1);
        assert_eq!(count("sidecar.istio.io/inject", "False"), 0);
        assert_eq!(count("linkerd.io/inject", "disabled"), 0);
        assert_eq!(count("instrumentation.opentelemetry.io/inject-java", "true"), 1);
        assert_eq!(count("vault.hashicorp.com/agent-inject-secret-db", "db/creds"), 0);
    }
}
