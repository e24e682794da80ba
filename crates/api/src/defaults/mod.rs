//! What Kubernetes fills in where a Pod's spec says nothing, alone or in a template. Running it again changes nothing.

mod pod;
mod volume;

pub(crate) use pod::{of_pods_only, pod_spec, pull_policy};

/// Sets an empty text.
pub(crate) fn text(field: &mut String, value: &str) {
    if field.is_empty() {
        *field = value.to_string();
    }
}

#[cfg(test)]
mod tests;
