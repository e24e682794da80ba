use proto::batch_v1::{Job, JobList};
use proto::core_v1::{Event, Pod, Secret};
use proto::json::{decode, to_string};

fn problem(json: &str) -> String {
    decode::<Job>(json.as_bytes()).expect_err("must fail").to_string()
}

#[test]
fn reads_and_writes_as_kubernetes() {
    let json = r#"{"kind":"Job","apiVersion":"batch/v1","metadata":{"name":"pi","creationTimestamp":null},"spec":{"backoffLimit":0,"template":{"metadata":{},"spec":{"containers":[{"name":"c","image":"i","resources":{"limits":{"memory":"1024Mi","cpu":0.5}},"env":[{"name":"A","value":""}]}],"volumes":[{"name":"v","emptyDir":{}},{"name":"w","emptyDir":null}]}}}}"#;
    let decoded = decode::<Job>(json.as_bytes()).expect("decodes");
    assert_eq!((decoded.api_version.as_str(), decoded.kind.as_str()), ("batch/v1", "Job"));
    assert!(decoded.problems.is_empty(), "{:?}", decoded.problems);
    let expected = r#"{"kind":"Job","apiVersion":"batch/v1","metadata":{"name":"pi"},"spec":{"template":{"metadata":{},"spec":{"volumes":[{"name":"v","emptyDir":{}},{"name":"w"}],"containers":[{"name":"c","image":"i","env":[{"name":"A"}],"resources":{"limits":{"cpu":"500m","memory":"1Gi"}}}]}},"backoffLimit":0},"status":{}}"#;
    assert_eq!(to_string(&decoded.value), expected);
    let again = decode::<Job>(expected.as_bytes()).expect("decodes");
    assert_eq!(again.value.spec, decoded.value.spec);
}

#[test]
fn errors_say_where_and_what_without_the_value() {
    for (json, text) in [
        (r#"{"spec":{"completions":"3"}}"#, "spec.completions: must be a 32-bit integer, not a string"),
        (r#"{"spec":{"completions":3000000000}}"#, "spec.completions: must be a 32-bit integer, not a larger number"),
        (r#"{"spec":{"completions":1.5}}"#, "spec.completions: must be a 32-bit integer, not a fraction"),
        (
            r#"{"spec":{"template":{"spec":{"containers":[{"image":3}]}}}}"#,
            "spec.template.spec.containers[0].image: must be a string, not a number",
        ),
        (r#"{"spec":[]}"#, "spec: must be an object, not a list"),
        (r#"{"metadata":{"labels":{"a":1}}}"#, "metadata.labels.a: must be a string, not a number"),
        ("[]", "the document: must be an object, not a list"),
    ] {
        assert_eq!(problem(json), text);
    }
}

#[test]
fn times_are_read_as_kubernetes_reads_them() {
    let read = |field: &str, text: &str| {
        let json = format!(r#"{{"{field}":"{text}"}}"#);
        decode::<Event>(json.as_bytes()).map(|event| event.value).map_err(|error| error.to_string())
    };
    let seconds =
        |text: &str| read("firstTimestamp", text).map(|event| event.first_timestamp.unwrap().seconds.unwrap());
    assert_eq!(seconds("2024-01-02T03:04:05Z"), Ok(1_704_164_645));
    assert_eq!(seconds("2024-01-02T05:04:05.25+02:00"), Ok(1_704_164_645));
    let time = read("firstTimestamp", "2024-01-02T03:04:05Z").unwrap().first_timestamp.unwrap();
    assert_eq!(time.nanos, Some(0), "as in protobuf: else the same object would look changed");
    for wrong in ["bad", "2024-01-02", "2024-01-02T03:04:05", "2024-01-02T03:04:05z", "2023-02-29T03:04:05Z"] {
        assert_eq!(
            seconds(wrong),
            Err("firstTimestamp: must be a time such as 2006-01-02T15:04:05Z".into()),
            "{wrong}"
        );
    }
    let micros = read("eventTime", "2024-01-02T03:04:05.000123Z").unwrap().event_time.unwrap();
    assert_eq!((micros.seconds, micros.nanos), (Some(1_704_164_645), Some(123_000)));
    assert!(read("eventTime", "2024-01-02T03:04:05Z").is_err(), "six digits are asked for");
}

#[test]
fn finds_unknown_and_duplicate_fields() {
    let json = r#"{"spec":{"x":{"y":[1]},"suspend":true,"suspend":false,"template":{"spec":{"containers":[{"livenessProbe":{"httpGet":{"zz":1}}}]}}},"metadata":{"labels":{"a":"1","a":"2"}}}"#;
    let decoded = decode::<Job>(json.as_bytes()).expect("decodes");
    assert_eq!(
        decoded.problems,
        [
            r#"unknown field "spec.x""#,
            r#"duplicate field "spec.suspend""#,
            r#"unknown field "spec.template.spec.containers[0].livenessProbe.httpGet.zz""#,
            r#"duplicate field "metadata.labels.a""#,
        ]
    );
}

#[test]
fn names_times_bytes_and_lists() {
    let pod = r#"{"kind":"Pod","apiVersion":"v1","metadata":{},"spec":{"containers":null},"status":{"podIP":"1.2.3.4","startTime":"2026-11-24T20:00:00Z","podIPs":[{"ip":"1.2.3.4"}]}}"#;
    assert_eq!(to_string(&decode::<Pod>(pod.as_bytes()).expect("decodes").value), pod);
    let secret = r#"{"kind":"Secret","apiVersion":"v1","metadata":{},"data":{"a":"aGk="}}"#;
    let decoded = decode::<Secret>(secret.as_bytes()).expect("decodes").value;
    assert_eq!(decoded.data["a"], b"hi");
    assert_eq!(to_string(&decoded), secret);
    assert_eq!(
        to_string(&JobList::default()),
        r#"{"kind":"JobList","apiVersion":"batch/v1","metadata":{},"items":[]}"#
    );
    let deep = format!(r#"{{"zz":{}{}}}"#, "[".repeat(200), "]".repeat(200));
    assert_eq!(decode::<Pod>(deep.as_bytes()).expect("decodes").problems, [r#"unknown field "zz""#]);
}
