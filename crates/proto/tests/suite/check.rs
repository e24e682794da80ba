use proto::core_v1::{Pod, Service};
use proto::intstr::IntOrString;
use proto::json::{Error, normalize, repair};
use proto::json::{decode, to_string};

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
