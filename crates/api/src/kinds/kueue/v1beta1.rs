//! kueue.x-k8s.io/v1beta1: the stored v1beta2 objects under their earlier names.
//!
//! ```text
//!                v1beta1                           v1beta2
//! ClusterQueue   spec.cohort                       spec.cohortName
//!                spec.admissionChecks              spec.admissionChecksStrategy   (only on input)
//!                Borrow, Preempt                   MayStopSearch                  (only on input)
//! LocalQueue     status.flavorUsage                status.flavorsUsage
//! ```
//!
//! Both versions have the same field numbers, so the protobuf encoding of one decodes as the other.

use prost::Message;
use proto::kueue_v1beta2::{AdmissionCheckStrategyRule, AdmissionChecksStrategy};
use proto::{kueue_v1beta1 as v1beta1, kueue_v1beta2 as v1beta2};

use super::cluster_queue::MAY_STOP_SEARCH;
use crate::kind::{Kind, KindInfo};
use crate::view::View;

/// The version's name.
pub const VERSION: &str = "v1beta1";

/// The field of a kind that v1beta2 has renamed: its parent, its name here and its stored name.
pub fn renamed(kind: &str) -> Option<(&'static str, &'static str, &'static str)> {
    match kind {
        "ClusterQueue" => Some(("spec", "cohort", "cohortName")),
        "LocalQueue" => Some(("status", "flavorUsage", "flavorsUsage")),
        _ => None,
    }
}

fn transcode<T: Message + Default>(message: &impl Message) -> T {
    T::decode(message.encode_to_vec().as_slice()).expect("both versions have the same field numbers and types")
}

macro_rules! views {
    ($($kind:ident => $stored:expr,)*) => {$(
        impl View for v1beta1::$kind {
            type Stored = v1beta2::$kind;
            const INFO: &'static KindInfo = &KindInfo { version: VERSION, ..*<v1beta2::$kind as Kind>::INFO };

            fn from_stored(stored: Self::Stored) -> Self {
                transcode(&stored)
            }

            fn into_stored(self) -> Self::Stored {
                $stored(&self)
            }
        }
    )*};
}

views! {
    ClusterQueue => stored_cluster_queue,
    Cohort => transcode,
    LocalQueue => transcode,
    ResourceFlavor => transcode,
    WorkloadPriorityClass => transcode,
}

fn stored_cluster_queue(queue: &v1beta1::ClusterQueue) -> v1beta2::ClusterQueue {
    let mut stored: v1beta2::ClusterQueue = transcode(queue);
    let (Some(sent), Some(spec)) = (&queue.spec, &mut stored.spec) else { return stored };
    if !sent.admission_checks.is_empty() {
        let rule = |name: &String| AdmissionCheckStrategyRule { name: name.clone(), on_flavors: Vec::new() };
        let admission_checks = sent.admission_checks.iter().map(rule).collect();
        spec.admission_checks_strategy = Some(AdmissionChecksStrategy { admission_checks });
    }
    if let Some(fungibility) = &mut spec.flavor_fungibility {
        let policies = [(&mut fungibility.when_can_borrow, "Borrow"), (&mut fungibility.when_can_preempt, "Preempt")];
        for (policy, earlier) in policies {
            if *policy == earlier {
                MAY_STOP_SEARCH.clone_into(policy);
            }
        }
    }
    stored
}
