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

#[cfg(test)]
mod tests {
    use super::*;
    use crate::core_v1::{Pod, Service};
    use crate::intstr::IntOrString;
    use crate::json::{decode, to_string};

    const POD: &str = r#"{"metadata":{"creationTimestamp":"2026-01-01T00:00:00Z","managedFields":[{"fieldsV1":{}}]},
        "spec":{"volumes":[{"name":"v","emptyDir":{"sizeLimit":"1"}}],
        "containers":[{"name":"a"},{"name":"b","resources":{"limits":{"cpu":"1","memory":"1"}}}]}}"#;

    fn pod(cpu: &str, memory: &str) -> Pod {
        let mut pod = decode::<Pod>(POD.as_bytes()).unwrap().value;
        let limits = &mut pod.spec.as_mut().unwrap().containers[1].resources.as_mut().unwrap().limits;
        limits.get_mut("cpu").unwrap().string = cpu.into();
        limits.get_mut("memory").unwrap().string = memory.into();
        pod
    }

    #[test]
    fn a_message_gets_the_spelling_and_the_errors_of_its_json() {
        for (cpu, memory) in [("0.5", " 1024Mi"), ("1", "9000GB"), ("one", "two"), (" ", "1")] {
            let mut sent = pod(cpu, memory);
            let expected = decode::<Pod>(to_string(&sent).as_bytes()).map(|decoded| to_string(&decoded.value));
            assert_eq!(normalize(&mut sent).map(|()| to_string(&sent)), expected, "{cpu} {memory}");
        }
    }

    #[test]
    fn repair_removes_invalid_values_and_keeps_valid_ones_as_they_are() {
        assert!(!repair(&mut pod("0.5", "1024Mi")).changed);
        let mut stored = pod("0.5", "9000GB");
        let meta = stored.metadata.as_mut().unwrap();
        meta.creation_timestamp.as_mut().unwrap().seconds = Some(i64::MAX);
        meta.managed_fields[0].fields_v1.as_mut().unwrap().raw = b"{cut".to_vec();
        let source = stored.spec.as_mut().unwrap().volumes[0].volume_source.as_mut().unwrap();
        source.empty_dir.as_mut().unwrap().size_limit.as_mut().unwrap().string = "big".into();
        let paths: Vec<String> = repair(&mut stored).invalid.into_iter().map(|invalid| invalid.path).collect();
        let expected = [
            "metadata.creationTimestamp",
            "metadata.managedFields[0].fieldsV1",
            "spec.volumes[0].emptyDir.sizeLimit",
            "spec.containers[1].resources.limits.memory",
        ];
        assert_eq!(paths, expected);
        let json = to_string(&stored);
        assert!(json.contains(r#""limits":{"cpu":"0.5"}"#) && json.contains("9999-12-31T23:59:59Z"), "{json}");
        assert!(decode::<Pod>(json.as_bytes()).is_ok() && !repair(&mut stored).changed);
    }

    #[test]
    fn a_port_name_without_its_type_is_not_taken_for_port_zero() {
        for (r#type, problem) in [(0, "strVal requires type 1"), (2, "type must be 0 for intVal or 1 for strVal")] {
            let mut service = decode::<Service>(br#"{"spec":{"ports":[{"port":80}]}}"#).unwrap().value;
            let port = IntOrString { r#type, int_val: 0, str_val: "web".into() };
            service.spec.as_mut().unwrap().ports[0].target_port = Some(port);
            assert_eq!(normalize(&mut service), Err(Error(format!("spec.ports[0].targetPort: {problem}"))));
        }
    }

    #[test]
    fn json_that_clients_could_not_read_back_is_rejected() {
        let deep = format!("{}{}", "[".repeat(101), "]".repeat(101));
        let times = ["9999-12-31T23:59:59-01:00", "2016-12-31T23:59:60Z"];
        let times = times.map(|time| format!(r#"{{"metadata":{{"creationTimestamp":"{time}"}}}}"#));
        let raw = ["1e999", &deep].map(|raw| format!(r#"{{"metadata":{{"managedFields":[{{"fieldsV1":{raw}}}]}}}}"#));
        for json in times.iter().chain(&raw) {
            assert!(decode::<Pod>(json.as_bytes()).unwrap_err().0.starts_with("metadata."), "{json}");
        }
        let pretty = decode::<Pod>(b"{\"metadata\":{\"managedFields\":[{\"fieldsV1\":{\n}}]}}").unwrap().value;
        assert!(!to_string(&pretty).contains('\n'));
    }
}
