//! The built-in kinds of Kubernetes that Raftsman lacks. Tools expect to find them, so they are in discovery and list as empty. No
//! object of them can be created.

use crate::columns::{AGE, Column, NAME, column, wide};
use crate::kind::KindInfo;

/// A kind that has no objects.
#[derive(Debug, PartialEq, Eq)]
pub struct UnsupportedKind {
    pub info: KindInfo,
    advice: &'static str,
}

impl UnsupportedKind {
    /// Why it cannot be created, and what to do instead.
    pub fn explanation(&self) -> String {
        format!("kind \"{}\" is not served, because Raftsman runs batch work only; {}", self.info.kind, self.advice)
    }

    const fn namespaced(mut self) -> Self {
        self.info.namespaced = true;
        self
    }

    const fn short_names(mut self, names: &'static [&'static str]) -> Self {
        self.info.short_names = names;
        self
    }

    const fn fields(mut self, fields: &'static [&'static str]) -> Self {
        self.info.fields = fields;
        self
    }
}

/// An API group whose missing kinds share their advice.
struct Group(&'static str, &'static str);

impl Group {
    /// A cluster-scoped kind of version `v1`.
    const fn kind(&self, kind: &'static str, resource: &'static str) -> UnsupportedKind {
        let info =
            KindInfo { group: self.0, kind, resource, namespaced: false, columns: &[NAME, AGE], ..KindInfo::CORE };
        UnsupportedKind { info, advice: self.1 }
    }
}

/// The kind that a URL names.
pub fn find(group: &str, version: &str, resource: &str) -> Option<&'static UnsupportedKind> {
    ALL.iter().find(|kind| (kind.info.group, kind.info.version, kind.info.resource) == (group, version, resource))
}

/// The kind that a manifest names, in any of its past versions.
pub fn of_manifest(api_version: &str, kind: &str) -> Option<&'static UnsupportedKind> {
    let group = api_version.split_once('/').map_or("", |(group, _)| group);
    ALL.iter().find(|known| known.info.kind == kind && (known.info.group == group || group == "extensions"))
}

const RUN_AS_JOB: &str = "run a database or another server as a Job with `restartPolicy: Always`, a claim and a Service \
    (docs/guides/database.md), or outside the cluster, named with `kubectl create service externalname NAME --external-name HOST`";
const FORWARD_PORT: &str =
    "remove it from the manifest, and reach a Pod from outside with `kubectl port-forward` or a hostPort";
const NO_OPERATORS: &str = "operators cannot be installed, so create Jobs directly. `spec.dependsOn` builds workflows, and \
    Kueue's kinds are built in. With Helm, use `--skip-crds`";

const ADMISSION: Group = Group(
    "admissionregistration.k8s.io",
    "remove it from the manifest, and restrict Pods with Pod Security labels, LimitRanges and ResourceQuotas",
);
const ADDRESSES: Group = Group("networking.k8s.io", "the servers' `--service-cidr` sets the range of cluster IPs");
const DEVICES: Group =
    Group("resource.k8s.io", "request devices in a container's `resources.limits`, such as `nvidia.com/gpu: 1`");
const FLOW_CONTROL: Group = Group(
    "flowcontrol.apiserver.k8s.io",
    "remove it from the manifest. API servers share their capacity between users by themselves",
);
const CSI: Group = Group(
    "storage.k8s.io",
    "CSI drivers cannot be installed. Use an `nfs` volume, or a StorageClass of `raftsman.io/local` or `raftsman.io/shared`",
);

const CONTAINERS: Column = wide("Containers", "Names of the containers.");
const IMAGES: Column = wide("Images", "Images of the containers.");
const SELECTOR: Column = wide("Selector", "Label selector of the Pods.");
const DESIRED: Column = column("Desired", "integer", "Number of Pods that should exist.");
const CURRENT: Column = column("Current", "integer", "Number of Pods that exist.");
const READY: Column = column("Ready", "integer", "Number of ready Pods.");
const READY_OF_DESIRED: Column = column("Ready", "string", "Ready Pods out of the desired number.");
const UP_TO_DATE: Column = column("Up-to-date", "integer", "Number of Pods with the current template.");
const AVAILABLE: Column = column("Available", "integer", "Number of available Pods.");

const WORKLOAD: KindInfo = KindInfo { group: "apps", categories: &["all"], ..KindInfo::CORE };
const REPLICAS: KindInfo = KindInfo {
    fields: &["status.replicas"],
    columns: &[NAME, DESIRED, CURRENT, READY, AGE, CONTAINERS, IMAGES, SELECTOR],
    ..WORKLOAD
};
const AUTOSCALER: UnsupportedKind = UnsupportedKind {
    info: KindInfo {
        group: "autoscaling",
        version: "v2",
        kind: "HorizontalPodAutoscaler",
        resource: "horizontalpodautoscalers",
        short_names: &["hpa"],
        columns: &[
            NAME,
            column("Reference", "string", "The object that is scaled."),
            column("Targets", "string", "Current and target values of the metrics."),
            column("MinPods", "string", "Lowest number of Pods."),
            column("MaxPods", "integer", "Highest number of Pods."),
            column("Replicas", "integer", "Current number of Pods."),
            AGE,
        ],
        ..WORKLOAD
    },
    advice: "remove it from the manifest, and set a Job's `parallelism` to choose its number of Pods",
};

/// With the served kinds, these are all that Kubernetes 1.36 serves by default. A group's first version is the preferred one.
pub static ALL: &[UnsupportedKind] = &[
    UnsupportedKind {
        info: KindInfo {
            group: "",
            kind: "ReplicationController",
            resource: "replicationcontrollers",
            short_names: &["rc"],
            ..REPLICAS
        },
        advice: RUN_AS_JOB,
    },
    UnsupportedKind {
        info: KindInfo {
            kind: "ControllerRevision",
            resource: "controllerrevisions",
            categories: &[],
            columns: &[
                NAME,
                column("Controller", "string", "The object whose revision this is."),
                column("Revision", "string", "Number of the revision."),
                AGE,
            ],
            ..WORKLOAD
        },
        advice: "it belongs to a StatefulSet or DaemonSet, so remove it from the manifest",
    },
    UnsupportedKind {
        info: KindInfo {
            kind: "DaemonSet",
            resource: "daemonsets",
            short_names: &["ds"],
            columns: &[
                NAME,
                DESIRED,
                CURRENT,
                READY,
                UP_TO_DATE,
                AVAILABLE,
                column("Node Selector", "string", "Labels of the nodes that run the Pods."),
                AGE,
                CONTAINERS,
                IMAGES,
                SELECTOR,
            ],
            ..WORKLOAD
        },
        advice: "run the daemon as a systemd service on each node. For a one-time task, create a Job with `nodeName` for each node",
    },
    UnsupportedKind {
        info: KindInfo {
            kind: "Deployment",
            resource: "deployments",
            short_names: &["deploy"],
            columns: &[NAME, READY_OF_DESIRED, UP_TO_DATE, AVAILABLE, AGE, CONTAINERS, IMAGES, SELECTOR],
            ..WORKLOAD
        },
        advice: RUN_AS_JOB,
    },
    UnsupportedKind {
        info: KindInfo { kind: "ReplicaSet", resource: "replicasets", short_names: &["rs"], ..REPLICAS },
        advice: RUN_AS_JOB,
    },
    UnsupportedKind {
        info: KindInfo {
            kind: "StatefulSet",
            resource: "statefulsets",
            short_names: &["sts"],
            columns: &[NAME, READY_OF_DESIRED, AGE, CONTAINERS, IMAGES],
            ..WORKLOAD
        },
        advice: "use an Indexed Job for numbered Pods with stable names. Run a database as a Job with \
            `restartPolicy: Always`, a claim and a Service (docs/guides/database.md)",
    },
    AUTOSCALER,
    UnsupportedKind { info: KindInfo { version: "v1", ..AUTOSCALER.info }, ..AUTOSCALER },
    UnsupportedKind {
        info: KindInfo {
            group: "networking.k8s.io",
            kind: "Ingress",
            resource: "ingresses",
            short_names: &["ing"],
            columns: &[
                NAME,
                column("Class", "string", "Name of the IngressClass."),
                column("Hosts", "string", "Host names of the rules."),
                column("Address", "string", "Addresses of the load balancer."),
                column("Ports", "string", "Ports of the load balancer."),
                AGE,
            ],
            ..KindInfo::CORE
        },
        advice: FORWARD_PORT,
    },
    UnsupportedKind {
        info: KindInfo {
            group: "policy",
            kind: "PodDisruptionBudget",
            resource: "poddisruptionbudgets",
            short_names: &["pdb"],
            columns: &[
                NAME,
                column("Min Available", "string", "Lowest number of available Pods."),
                column("Max Unavailable", "string", "Highest number of unavailable Pods."),
                column("Allowed Disruptions", "integer", "Number of evictions that are allowed now."),
                AGE,
            ],
            ..KindInfo::CORE
        },
        advice: "remove it from the manifest. To let Pods finish before maintenance, cordon their node instead of draining it",
    },
    Group("", "run `raftsman status` for the health of the control plane")
        .kind("ComponentStatus", "componentstatuses")
        .short_names(&["cs"]),
    Group("apiextensions.k8s.io", NO_OPERATORS)
        .kind("CustomResourceDefinition", "customresourcedefinitions")
        .short_names(&["crd", "crds"]),
    Group("apiregistration.k8s.io", "remove it from the manifest. The metrics API is built in")
        .kind("APIService", "apiservices"),
    Group("certificates.k8s.io", "give access with `raftsman user add` or `kubectl create token`")
        .kind("CertificateSigningRequest", "certificatesigningrequests")
        .short_names(&["csr"])
        .fields(&["spec.signerName"]),
    Group("networking.k8s.io", FORWARD_PORT).kind("IngressClass", "ingressclasses"),
    Group("node.k8s.io", "remove it from the manifest. All Pods use the built-in runtime, also for GPUs")
        .kind("RuntimeClass", "runtimeclasses"),
    ADDRESSES.kind("IPAddress", "ipaddresses").short_names(&["ip"]),
    ADDRESSES.kind("ServiceCIDR", "servicecidrs"),
    ADMISSION.kind("MutatingAdmissionPolicy", "mutatingadmissionpolicies"),
    ADMISSION.kind("MutatingAdmissionPolicyBinding", "mutatingadmissionpolicybindings"),
    ADMISSION.kind("MutatingWebhookConfiguration", "mutatingwebhookconfigurations"),
    ADMISSION.kind("ValidatingAdmissionPolicy", "validatingadmissionpolicies"),
    ADMISSION.kind("ValidatingAdmissionPolicyBinding", "validatingadmissionpolicybindings"),
    ADMISSION.kind("ValidatingWebhookConfiguration", "validatingwebhookconfigurations"),
    CSI.kind("CSIDriver", "csidrivers"),
    CSI.kind("CSINode", "csinodes"),
    CSI.kind("CSIStorageCapacity", "csistoragecapacities").namespaced(),
    CSI.kind("VolumeAttachment", "volumeattachments"),
    CSI.kind("VolumeAttributesClass", "volumeattributesclasses").short_names(&["vac"]),
    DEVICES.kind("DeviceClass", "deviceclasses"),
    DEVICES.kind("ResourceClaim", "resourceclaims").namespaced(),
    DEVICES.kind("ResourceClaimTemplate", "resourceclaimtemplates").namespaced(),
    DEVICES.kind("ResourceSlice", "resourceslices").fields(&["spec.nodeName", "spec.driver"]),
    FLOW_CONTROL.kind("FlowSchema", "flowschemas"),
    FLOW_CONTROL.kind("PriorityLevelConfiguration", "prioritylevelconfigurations"),
];

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn old_versions_are_recognized_and_custom_kinds_of_the_same_name_are_not() {
        for api_version in ["apps/v1", "apps/v1beta2", "extensions/v1beta1"] {
            assert_eq!(of_manifest(api_version, "Deployment"), find("apps", "v1", "deployments"), "{api_version}");
        }
        assert!(of_manifest("v1", "ReplicationController").is_some());
        assert_eq!(of_manifest("apps.kruise.io/v1beta1", "StatefulSet"), None);
    }

    #[test]
    fn no_stored_kind_is_shadowed() {
        for info in crate::kind::ALL {
            assert_eq!(find(info.group, info.version, info.resource), None);
        }
    }
}
