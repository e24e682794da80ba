//! What is wrong with an object, field by field, in Kubernetes' words: the rules that several kinds share. Those of one kind
//! lie in its folder of [`crate::kinds`], and [`crate::kind::validate_create`] and its neighbours ask for all.

pub(crate) mod address;
mod affinity;
mod container;
pub(crate) mod data;
mod dns;
mod environment;
pub(crate) mod files;
mod health;
pub(crate) mod meta;
mod options;
mod path;
pub(crate) mod pod_spec;
mod projection;
mod reference;
pub(crate) mod resources;
mod scheduling;
mod security;
mod volume;
pub(crate) mod volume_claim;

pub use meta::{Name, field_manager, metadata};
pub use options::{delete_options, dry_run};

pub(crate) use affinity::node_selector;
pub(crate) use container::{port_number, trimmed_images};
pub(crate) use health::port;
pub(crate) use meta::standard_finalizer;
pub(crate) use scheduling::tolerations;
pub(crate) use volume::{ephemeral_claim_names, host_path, nfs};

use crate::field::{Error, Errors, Path, Value};

/// What a change of a field that must stay is answered with.
pub(crate) const IMMUTABLE: &str = "field is immutable";

pub(crate) fn non_negative(value: Option<i64>, at: &Path<'_>, errors: &mut Errors) {
    if let Some(value) = value.filter(|value| *value < 0) {
        errors.push(Error::invalid(at, value, "must be greater than or equal to 0"));
    }
}

/// Refuses a change; `shown` makes the new value's text.
pub(crate) fn immutable<T: PartialEq, V: Value>(
    new: &T,
    old: &T,
    at: &Path<'_>,
    shown: impl FnOnce(&T) -> V,
    errors: &mut Errors,
) {
    if new != old {
        errors.push(Error::invalid(at, shown(new), IMMUTABLE));
    }
}

/// One error for each complaint about `value`.
pub(crate) fn complain(problems: Vec<String>, value: &str, at: &Path<'_>, errors: &mut Errors) {
    errors.extend(problems.iter().map(|problem| Error::invalid(at, value, problem)));
}

/// An enumeration: empty is Required, anything else must be one of `supported`.
pub(crate) fn one_of(value: &str, supported: &[&str], at: &Path<'_>, errors: &mut Errors) {
    if value.is_empty() {
        errors.push(Error::required(at, ""));
    } else if !supported.contains(&value) {
        errors.push(Error::not_supported(at, value, supported));
    }
}

#[cfg(test)]
mod spec_tests;
