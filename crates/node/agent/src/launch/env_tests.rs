use proto::core_v1::{
    ConfigMapEnvSource, ConfigMapKeySelector, EnvFromSource, EnvVar, LocalObjectReference, ObjectFieldSelector, Pod,
    ResourceFieldSelector, ResourceRequirements, SecretKeySelector,
};
use proto::meta_v1::ObjectMeta;
use proto::resource::Quantity;

use super::*;
use crate::types::{Capacity, NodeFacts};

fn named(name: &str) -> Option<LocalObjectReference> {
    Some(LocalObjectReference { name: name.into() })
}

fn literal(name: &str, value: &str) -> EnvVar {
    EnvVar { name: name.into(), value: value.into(), value_from: None }
}

fn from(name: &str, source: EnvVarSource) -> EnvVar {
    EnvVar { name: name.into(), value: String::new(), value_from: Some(source) }
}

fn key_of(map: &str, key: &str, optional: Option<bool>) -> EnvVarSource {
    let selector = ConfigMapKeySelector { local_object_reference: named(map), key: key.into(), optional };
    EnvVarSource { config_map_key_ref: Some(selector), ..EnvVarSource::default() }
}

fn sources() -> Sources {
    let map = ConfigMap { data: [("k".to_owned(), "v".to_owned())].into(), ..ConfigMap::default() };
    let secret = Secret { data: [("s".to_owned(), b"hidden".to_vec())].into(), ..Secret::default() };
    Sources {
        config_maps: [("m".to_owned(), Some(Arc::new(map))), ("gone".to_owned(), None)].into(),
        secrets: [("x".to_owned(), Some(Arc::new(secret)))].into(),
        ..Sources::default()
    }
}

fn resolve(container: &Container) -> Result<Vec<(String, String)>, String> {
    let labels = [("app".to_owned(), "a".to_owned())].into();
    let metadata = ObjectMeta { name: "p".into(), namespace: "n".into(), labels, ..ObjectMeta::default() };
    let pod = Pod { metadata: Some(metadata), ..Pod::default() };
    let allocatable = Capacity { cpu_millis: 2000, memory_bytes: 1 << 30, ..Capacity::default() };
    let node = NodeFacts { ip: "10.0.0.1".into(), allocatable, ..NodeFacts::default() };
    let facts = Facts { pod: &pod, node: &node };
    variables(container, &sources(), &facts).map(Variables::into_list).map_err(|why| why.message)
}

fn with(env: Vec<EnvVar>) -> Container {
    Container { env, ..Container::default() }
}

fn pairs(list: &[(&str, &str)]) -> Result<Vec<(String, String)>, String> {
    Ok(list.iter().map(|(name, value)| (name.to_string(), value.to_string())).collect())
}

#[test]
fn later_definitions_see_and_replace_earlier_ones() {
    let container =
        with(vec![literal("A", "1"), literal("B", "$(A)$(C)$$(A)"), literal("C", "3"), literal("A", "2$(A)")]);
    assert_eq!(resolve(&container), pairs(&[("A", "21"), ("B", "1$(C)$(A)"), ("C", "3")]));
}

/// Ten variables, each ten times the one before: the last would have a terabyte.
#[test]
fn variables_that_name_variables_have_a_bound() {
    let mut env = vec![literal("E0", &"x".repeat(1000))];
    env.extend((1..10).map(|number| literal(&format!("E{number}"), &format!("$(E{})", number - 1).repeat(10))));
    assert!(resolve(&with(env[..3].to_vec())).is_ok());
    assert_eq!(resolve(&with(env)), Err("environment variable E3 is longer than 128 KiB".to_owned()));
    let many = |count| (0..count).map(|number| literal(&format!("A{number}"), &"x".repeat(100_000))).collect();
    assert!(resolve(&with(many(20))).is_ok());
    let message = "the environment variables exceed 2 MiB in total".to_owned();
    assert_eq!(resolve(&with(many(21))), Err(message));
    let again = (0..50).map(|_| literal("A", &"x".repeat(100_000))).collect();
    assert!(resolve(&with(again)).is_ok(), "what is replaced does not count");
}

#[test]
fn whole_maps_come_first_and_take_a_prefix() {
    let map = ConfigMapEnvSource { local_object_reference: named("m"), optional: None };
    let from = EnvFromSource { prefix: "P_".into(), config_map_ref: Some(map), secret_ref: None };
    let container = Container { env_from: vec![from], ..with(vec![literal("A", "$(P_k)")]) };
    assert_eq!(resolve(&container), pairs(&[("P_k", "v"), ("A", "v")]));
    assert_eq!(wanted(&container).config_maps, ["m"]);
}

#[test]
fn references_resolve_or_say_what_is_missing() {
    let secret = SecretKeySelector { local_object_reference: named("x"), key: "s".into(), optional: None };
    let secret = EnvVarSource { secret_key_ref: Some(secret), ..EnvVarSource::default() };
    assert_eq!(resolve(&with(vec![from("S", secret)])), pairs(&[("S", "hidden")]));
    assert_eq!(resolve(&with(vec![from("A", key_of("m", "k", None))])), pairs(&[("A", "v")]));
    let missing_map = resolve(&with(vec![from("A", key_of("gone", "k", None))]));
    assert_eq!(missing_map, Err(r#"configmap "gone" not found"#.to_owned()));
    let missing_key = resolve(&with(vec![from("A", key_of("m", "z", None))]));
    assert_eq!(missing_key, Err("couldn't find key z in ConfigMap n/m".to_owned()));
    for optional in [key_of("gone", "k", Some(true)), key_of("m", "z", Some(true))] {
        assert_eq!(resolve(&with(vec![from("A", optional)])), Ok(vec![]));
    }
}

#[test]
fn the_pod_tells_its_fields_and_resources() {
    let field = |path: &str| EnvVarSource {
        field_ref: Some(ObjectFieldSelector { api_version: "v1".into(), field_path: path.into() }),
        ..EnvVarSource::default()
    };
    let resource = |resource: &str, divisor: &str| EnvVarSource {
        resource_field_ref: Some(ResourceFieldSelector {
            resource: resource.into(),
            divisor: Some(Quantity { string: divisor.into() }),
            ..ResourceFieldSelector::default()
        }),
        ..EnvVarSource::default()
    };
    let limits = [("cpu".to_owned(), Quantity { string: "1500m".into() })].into();
    let container = Container {
        resources: Some(ResourceRequirements { limits, ..ResourceRequirements::default() }),
        ..with(vec![
            from("NAME", field("metadata.name")),
            from("APP", field("metadata.labels['app']")),
            from("IP", field("status.podIP")),
            from("CPUS", resource("limits.cpu", "")),
            from("MILLIS", resource("limits.cpu", "1m")),
            from("MIB", resource("limits.memory", "1Mi")),
            from("ASKED", resource("requests.memory", "")),
        ])
    };
    let expected = [
        ("NAME", "p"),
        ("APP", "a"),
        ("IP", "10.0.0.1"),
        ("CPUS", "2"),
        ("MILLIS", "1500"),
        ("MIB", "1024"),
        ("ASKED", "0"),
    ];
    assert_eq!(resolve(&container), pairs(&expected));
    let wrong = resolve(&with(vec![from("A", field("spec.nope"))]));
    assert_eq!(wrong, Err("unsupported fieldPath: spec.nope".to_owned()));
}

#[test]
fn the_users_values_override_those_of_a_rendezvous() {
    let annotations = [(api::rendezvous::PORT, "20001"), (api::rendezvous::ADDRESS, "10.0.0.7")];
    let annotations = annotations.map(|(key, value)| (key.to_owned(), value.to_owned())).into();
    let metadata = Some(ObjectMeta { annotations, ..ObjectMeta::default() });
    let pod = Pod { metadata, spec: Some(proto::core_v1::PodSpec::default()), status: None };
    let data = [("PET_NPROC_PER_NODE".to_owned(), b"4".to_vec())].into();
    let secret = Some(Arc::new(Secret { data, ..Secret::default() }));
    let sources = Sources { secrets: [("x".to_owned(), secret)].into(), ..Sources::default() };
    let secret_ref = Some(proto::core_v1::SecretEnvSource { local_object_reference: named("x"), optional: None });
    let container = Container {
        env_from: vec![EnvFromSource { secret_ref, ..EnvFromSource::default() }],
        ..with(vec![literal("MASTER_PORT", "1234"), literal("URL", "tcp://$(MASTER_ADDR)")])
    };
    let all = variables(&container, &sources, &Facts { pod: &pod, node: &NodeFacts::default() }).unwrap();
    let names = ["PET_NPROC_PER_NODE", "MASTER_PORT", "PET_MASTER_PORT", "PET_MASTER_ADDR", "URL"];
    assert_eq!(names.map(|name| all.get(name)), ["4", "1234", "1234", "10.0.0.7", "tcp://10.0.0.7"].map(Some));
}
