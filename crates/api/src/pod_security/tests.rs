//! What the comparison with kube-apiserver (`crates/control_plane/apiserver/tests/oracle/pod_security.rs`) cannot cover.

use proto::core_v1::Pod;
use serde_json::{Value, json};

use super::*;

fn reasons(level: Level, spec: &Value) -> String {
    let pod: Pod = proto::json::decode(json!({"spec": spec}).to_string().as_bytes()).unwrap().value;
    let violations = evaluate(Standard { level, minor: None }, None, &pod.spec.unwrap());
    violations.map(|violations| violations.reasons()).unwrap_or_default()
}

#[test]
fn fields_that_agents_ignore_exempt_a_pod_from_nothing() {
    let plain = json!({"containers": [{"name": "a", "securityContext": {"runAsUser": 0}}]});
    let all = "allowPrivilegeEscalation != false, unrestricted capabilities, runAsNonRoot != true, runAsUser=0, \
               seccompProfile";
    assert_eq!(reasons(Level::Restricted, &plain), all);
    for (field, value) in [("hostUsers", json!(false)), ("os", json!({"name": "windows"}))] {
        let mut spec = plain.clone();
        spec[field] = value;
        assert_eq!(reasons(Level::Restricted, &spec), all, "{field}");
        assert_eq!(reasons(Level::Baseline, &spec), "", "{field}");
    }
}

#[test]
fn other_spellings_of_a_capability_are_forbidden() {
    // The agent accepts all of these.
    for name in ["sys_admin", "CAP_SYS_ADMIN", "all", "chown"] {
        let spec = json!({"containers": [{"name": "a", "securityContext": {"capabilities": {"add": [name]}}}]});
        assert_eq!(reasons(Level::Baseline, &spec), "non-default capabilities", "{name}");
    }
}

#[test]
fn an_allowed_volume_source_does_not_hide_a_host_path() {
    let spec = json!({"volumes": [{"name": "v", "csi": {"driver": "d"}, "hostPath": {"path": "/"}}]});
    assert_eq!(reasons(Level::Restricted, &spec), "restricted volume types");
}

#[test]
fn invalid_stored_labels_fail_closed_only_for_enforce() {
    let labels = [("enforce", "strict"), ("enforce-version", "v1.07"), ("warn", "all"), ("audit", "")];
    let labels = labels.map(|(mode, value)| (format!("pod-security.kubernetes.io/{mode}"), value.to_owned()));
    let (policy, errors) = Policy::of(&labels.into());
    assert_eq!(policy, Policy { enforce: Standard { level: Level::Restricted, minor: None }, ..Policy::default() });
    assert_eq!(errors.len(), 4);
}
