//! What a daemon reports once it is ready: where it serves, and its kubeconfig.

use std::fmt::{self, Display};

/// Displays as the `ready` line, such as `ready api=https://127.0.0.1:6443`.
#[derive(Debug, Default)]
pub struct Ready {
    fields: Vec<(&'static str, String)>,
}

impl Ready {
    pub(crate) fn with(mut self, field: &'static str, value: impl Display) -> Ready {
        self.fields.push((field, value.to_string()));
        self
    }

    /// The value of `api`, `client`, `peer` or `kubeconfig`, if this daemon has one.
    pub fn get(&self, field: &str) -> Option<&str> {
        self.fields.iter().find(|(name, _)| *name == field).map(|(_, value)| value.as_str())
    }
}

impl Display for Ready {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("ready")?;
        self.fields.iter().try_for_each(|(name, value)| write!(f, " {name}={value}"))
    }
}
