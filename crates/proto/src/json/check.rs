//! The JSON decoder's rules, applied to a message that was decoded from protobuf.
//!
//! Protobuf accepts any text as a quantity, any number as a time and any bytes as free-form JSON. The walk over the fields
//! is generated from the schema (build/json.rs), so it covers new fields. Each rule is next to its decoder in `scalar.rs`.

use super::decode::{Error, Fields, Value};

/// How many invalid values are reported. All are repaired.
const REPORTED_MAX: usize = 100;
/// How many characters of an invalid value are reported.
const VALUE_MAX: usize = 100;

/// A value that the JSON decoder would reject.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Invalid {
    /// `spec.containers[0].resources.limits.memory`.
    pub path: String,
    /// The start of the value.
    pub value: String,
    pub problem: String,
}

/// What [`repair`] did.
#[derive(Debug, Default)]
pub struct Repaired {
    /// The values that were removed or replaced.
    pub invalid: Vec<Invalid>,
    /// Whether the message changed. A valid value may have been respelled.
    pub changed: bool,
}

/// The state of a walk over a message.
#[derive(Debug, Default)]
pub struct Check {
    /// Whether valid quantities get their canonical spelling.
    pub(super) canonical: bool,
    found: Repaired,
}

/// Makes a request's message what the JSON decoder would have produced: `1024Mi` becomes `1Gi`.
///
/// # Errors
/// The first invalid value, in the JSON decoder's words.
pub fn normalize<T: Fields>(message: &mut T) -> Result<(), Error> {
    match walk(message, true).invalid.first() {
        Some(invalid) => Err(Error(format!("{}: {}", invalid.path, invalid.problem))),
        None => Ok(()),
    }
}

/// Makes a message readable for every client. Invalid quantities and free-form JSON are removed, and times are clamped.
pub fn repair<T: Fields>(message: &mut T) -> Repaired {
    walk(message, false)
}

fn walk<T: Fields>(message: &mut T, canonical: bool) -> Repaired {
    let mut check = Check { canonical, ..Check::default() };
    message.check_fields(&mut check);
    for invalid in &mut check.found.invalid {
        invalid.path = invalid.path.trim_start_matches('.').to_owned();
    }
    check.found
}

impl Check {
    /// Checks a list or a map.
    pub(super) fn field<T: Value>(&mut self, name: &str, value: &mut T) {
        self.within(value, || format!(".{name}"));
    }

    /// Checks a message. The name of an inlined one is empty.
    pub(super) fn optional<T: Value>(&mut self, name: &str, slot: &mut Option<T>) {
        slot.take_if(|value| !self.within(value, || if name.is_empty() { String::new() } else { format!(".{name}") }));
    }

    /// Checks a value and returns whether to keep it. Paths are built on the way back, so a valid message needs none.
    pub(super) fn within<T: Value>(&mut self, value: &mut T, step: impl Fn() -> String) -> bool {
        let before = self.found.invalid.len();
        let keep = value.check(self);
        for invalid in &mut self.found.invalid[before..] {
            invalid.path.insert_str(0, &step());
        }
        keep
    }

    pub(super) fn report(&mut self, value: &str, problem: &str) {
        self.found.changed = true;
        if self.found.invalid.len() < REPORTED_MAX {
            let value = value.chars().take(VALUE_MAX).collect();
            self.found.invalid.push(Invalid { path: String::new(), value, problem: problem.to_owned() });
        }
    }

    /// Respells a valid value.
    pub(super) fn replace<T: PartialEq>(&mut self, slot: &mut T, value: T) {
        self.found.changed |= *slot != value;
        *slot = value;
    }
}
