//! The kinds of kueue.x-k8s.io, with Kueue's defaults and validation. They are stored as v1beta2, and also served as v1beta1.

mod cluster_queue;
mod cohort;
mod flavor;
mod local_queue;
mod priority_class;
mod quota;
mod settings;
#[cfg(test)]
mod tests;
pub mod v1beta1;

use crate::field::{Error, Errors, Path};
use crate::kind::KindInfo;
use crate::names;
use crate::queue::{GROUP, StopPolicy};
use crate::validate::{complain, one_of};

/// What the kinds have in common.
const KUEUE: KindInfo = KindInfo { group: GROUP, version: "v1beta2", namespaced: false, ..KindInfo::CORE };

fn default_stop_policy(policy: &mut Option<String>) {
    policy.get_or_insert_with(|| StopPolicy::None.as_str().to_owned());
}

fn validate_stop_policy(policy: Option<&str>, errors: &mut Errors) {
    let supported = [StopPolicy::None, StopPolicy::Hold, StopPolicy::HoldAndDrain].map(StopPolicy::as_str);
    one_of(policy.unwrap_or_default(), &supported, &Path::new("spec.stopPolicy"), errors);
}

/// The name of another object.
fn validate_reference(name: &str, at: &Path<'_>, errors: &mut Errors) {
    if name.is_empty() {
        errors.push(Error::required(at, ""));
    } else {
        complain(names::dns_subdomain(name), name, at, errors);
    }
}

/// Whether a list has at most `max` elements. Callers skip the elements of a longer one, which bounds the errors.
fn is_within(len: usize, max: usize, at: &Path<'_>, errors: &mut Errors) -> bool {
    if len > max {
        errors.push(Error::too_many(at, len, max));
    }
    len <= max
}

/// The warning for the `fields` that are set although Raftsman lacks their feature.
fn ignored(fields: &[(&str, bool)]) -> Option<String> {
    let set: Vec<&str> = fields.iter().filter(|(_, is_set)| *is_set).map(|(name, _)| *name).collect();
    (!set.is_empty()).then(|| format!("spec: unsupported fields are stored but ignored: {}", set.join(", ")))
}
