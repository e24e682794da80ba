//! What becomes of an object and of its managers, step by step.

use proptest::prelude::*;
use serde_json::json;

use super::set::Set;
use super::*;

/// A Job as several people write it.
struct Told {
    live: Value,
    entries: Vec<Entry>,
}

fn job() -> Place {
    Place::of(proto::schema::message("k8s.io.api.batch.v1.Job").expect("Jobs are served"))
}

fn writer(manager: &str, applies: bool) -> Writer<'_> {
    Writer { manager, applies, subresource: "", now: chrono::DateTime::UNIX_EPOCH }
}

impl Told {
    fn new() -> Told {
        Told { live: json!({}), entries: Vec::new() }
    }

    /// `manager` applies `config`; the fields for which others refuse it.
    fn apply(&mut self, manager: &str, config: Value, force: bool) -> Vec<String> {
        let entries = self.entries.clone();
        match apply::apply(job(), entries, (&self.live, &config), &writer(manager, true), force) {
            Ok((live, entries)) => {
                (self.live, self.entries) = (live, entries);
                Vec::new()
            }
            Err(conflicts) => conflicts.iter().flat_map(|conflict| conflict.fields.paths()).collect(),
        }
    }

    /// `manager` replaces the object.
    fn replace(&mut self, manager: &str, new: Value) {
        let entries = std::mem::take(&mut self.entries);
        self.entries = apply::update(job(), entries, &self.live, &new, &writer(manager, false));
        self.live = new;
    }

    fn of(&self, manager: &str) -> Vec<String> {
        let entry = self.entries.iter().find(|entry| entry.manager == manager);
        entry.map_or_else(Vec::new, |entry| entry.fields.paths())
    }
}

fn containers(containers: Value) -> Value {
    json!({"spec": {"template": {"spec": {"containers": containers}}}})
}

#[test]
fn who_says_otherwise_than_another_must_force_it() {
    let mut told = Told::new();
    assert!(told.apply("a", json!({"spec": {"parallelism": 1, "completions": 3}}), false).is_empty());
    assert!(told.apply("b", json!({"spec": {"completions": 3}}), false).is_empty(), "they agree");
    assert_eq!(told.of("b"), [".spec.completions"]);
    let two = json!({"spec": {"parallelism": 2, "completions": 3}});
    assert_eq!(told.apply("b", two.clone(), false), [".spec.parallelism"]);
    assert_eq!(told.live["spec"]["parallelism"], 1);
    assert!(told.apply("b", two, true).is_empty());
    assert_eq!((told.of("a"), &told.live["spec"]["parallelism"]), (vec![".spec.completions".into()], &json!(2)));
}

#[test]
fn what_is_no_longer_said_goes_unless_another_has_it() {
    let mut told = Told::new();
    told.apply("a", json!({"metadata": {"labels": {"x": "1", "y": "1"}}, "spec": {"suspend": true}}), false);
    told.apply("b", json!({"metadata": {"labels": {"y": "1"}}}), false);
    told.apply("a", json!({"metadata": {"labels": {"z": "1"}}}), false);
    assert_eq!(told.live, json!({"metadata": {"labels": {"y": "1", "z": "1"}}, "spec": null}));
    assert_eq!(told.of("a"), [".metadata.labels.z"]);
}

#[test]
fn what_controllers_have_set_stays() {
    let mut told = Told::new();
    told.apply("a", json!({"metadata": {"finalizers": ["a/a"], "annotations": {"a": "1"}}}), false);
    told.live = json!({"metadata": {"finalizers": ["a/a", "our/own"], "annotations": {"a": "1", "b": "1"}}});
    told.apply("a", json!({"metadata": {}}), false);
    assert_eq!(told.live, json!({"metadata": {"finalizers": ["our/own"], "annotations": {"b": "1"}}}));
}

#[test]
fn elements_are_owned_one_by_one_and_keep_their_order() {
    let mut told = Told::new();
    told.apply("a", containers(json!([{"name": "x", "image": "1"}, {"name": "y", "image": "1"}])), false);
    told.apply("b", containers(json!([{"name": "z", "image": "1"}, {"name": "y", "env": [{"name": "E"}]}])), false);
    let names = |told: &Told| -> Vec<String> {
        let containers = &told.live["spec"]["template"]["spec"]["containers"];
        containers.as_array().expect("a list").iter().map(|container| container["name"].to_string()).collect()
    };
    assert_eq!(names(&told), [r#""x""#, r#""z""#, r#""y""#]);
    let at = r#".spec.template.spec.containers[name="y"]"#;
    let own: Vec<String> =
        ["", ".name", r#".env[name="E"]"#, r#".env[name="E"].name"#].map(|path| format!("{at}{path}")).into();
    assert!(own.iter().all(|path| told.of("b").contains(path)), "{:?}", told.of("b"));
    told.apply("a", containers(json!([])), false);
    assert_eq!(names(&told), [r#""z""#, r#""y""#], "b has the other two");
    assert_eq!(told.live["spec"]["template"]["spec"]["containers"][1].get("image"), None);
}

#[test]
fn a_probe_goes_with_its_defaults() {
    let mut told = Told::new();
    let container = |probe: Value| containers(json!([{"name": "x", "livenessProbe": probe}]));
    told.apply("a", container(json!({"exec": {"command": ["true"]}})), false);
    told.live["spec"]["template"]["spec"]["containers"][0]["livenessProbe"]["periodSeconds"] = json!(10);
    told.apply("a", containers(json!([{"name": "x"}])), false);
    assert_eq!(told.live, containers(json!([{"name": "x"}])));
}

#[test]
fn a_port_without_a_protocol_is_one_of_tcp() {
    let mut told = Told::new();
    let ports = |ports: Value| containers(json!([{"name": "x", "ports": ports}]));
    told.apply("a", ports(json!([{"containerPort": 80}])), false);
    let key = r#"ports[containerPort=80,protocol="TCP"]"#;
    assert!(told.of("a").iter().any(|path| path.ends_with(key)), "{:?}", told.of("a"));
    told.apply(
        "b",
        ports(json!([{"containerPort": 80, "protocol": "TCP"}, {"containerPort": 80, "protocol": "UDP"}])),
        false,
    );
    assert_eq!(told.live["spec"]["template"]["spec"]["containers"][0]["ports"].as_array().map(Vec::len), Some(2));
}

#[test]
fn other_ways_to_write_take_what_they_change() {
    let mut told = Told::new();
    told.apply("a", json!({"spec": {"parallelism": 1, "suspend": true}}), false);
    told.replace("edit", json!({"spec": {"parallelism": 2, "suspend": true}}));
    assert_eq!((told.of("a"), told.of("edit")), (vec![".spec.suspend".into()], vec![".spec.parallelism".into()]));
    assert_eq!(told.apply("a", json!({"spec": {"parallelism": 1}}), false), [".spec.parallelism"]);
    told.replace("edit", json!({"spec": {"parallelism": 2}}));
    assert!(told.of("a").is_empty(), "what is gone is nobody's");
}

#[test]
fn what_was_there_before_belongs_to_nobody_known() {
    let mut told = Told { live: json!({"spec": {"parallelism": 1, "suspend": true}}), entries: Vec::new() };
    assert_eq!(told.apply("a", json!({"spec": {"parallelism": 2}}), false), [".spec.parallelism"]);
    told.apply("a", json!({"spec": {"parallelism": 2}}), true);
    assert_eq!(told.of("before-first-apply"), [".spec.suspend"]);
}

#[test]
fn many_who_edit_become_one() {
    let mut told = Told::new();
    for i in 0..15 {
        let mut next = told.live.clone();
        next["metadata"][format!("x{i}")] = json!("1");
        next["metadata"]["labels"][format!("l{i}")] = json!("1");
        told.replace(&format!("m{i:02}"), next);
    }
    let stored = write(told.entries, "batch/v1");
    let names: Vec<&str> = stored.iter().map(|entry| entry.manager.as_str()).collect();
    assert_eq!((names.len(), names[0], names[1]), (10, "ancient-changes", "m06"));
    assert_eq!(read(&stored, "batch/v1").len(), 10);
    assert!(read(&stored, "batch/v2").is_empty());
}

#[test]
fn conflicts_are_told_as_kubernetes_tells_them() {
    let entry = |manager: &str, applies| Entry::new(&writer(manager, applies), Set::default());
    let fields = |json: &str| Set::parse(json.as_bytes()).expect("a set");
    let one = Conflict { with: entry("a", true), fields: fields(r#"{"f:spec":{"f:x":{}}}"#) };
    let error = refused(vec![one.clone()], "batch/v1");
    assert_eq!(error.message(), r#"Apply failed with 1 conflict: conflict with "a": .spec.x"#);
    let two = Conflict { with: entry("kubectl-edit", false), fields: fields(r#"{"f:spec":{"f:y":{},"f:z":{}}}"#) };
    let error = refused(vec![two, one], "batch/v1");
    let edit = r#""kubectl-edit" using batch/v1"#;
    let text = format!(
        "Apply failed with 3 conflicts: conflicts with \"a\":\n- .spec.x\nconflicts with {edit}:\n- .spec.y\n- .spec.z"
    );
    assert_eq!((error.code(), error.message()), (409, text.as_str()));
    let causes = &error.status().details.as_ref().expect("details").causes;
    assert_eq!(
        (causes[2].field.as_str(), causes[2].message.as_str()),
        (".spec.z", format!("conflict with {edit}").as_str())
    );
}

#[test]
fn a_configuration_must_fit_the_schema() {
    let problem = |config: Value| job().check(&config).expect_err("it does not fit");
    assert_eq!(problem(json!({"spec": {"x": 1}})), ".spec.x: field not declared in schema");
    let at = ".spec.template.spec.containers";
    assert_eq!(
        problem(containers(json!([{"name": "a", "x": 1}]))),
        format!("{at}[name=\"a\"].x: field not declared in schema")
    );
    let twice = containers(json!([{"name": "a"}, {"name": "a"}]));
    assert_eq!(problem(twice), format!("{at}: duplicate entries for key [name=\"a\"]"));
    assert!(problem(containers(json!([{"image": "a"}]))).contains("omits all key fields"));
    let whole = json!({"apiVersion": "batch/v1", "kind": "Job", "metadata": {"labels": {"any": "x"}}, "spec": {"dependsOn": [{"name": "a"}]}});
    assert_eq!(job().check(&whole), Ok(()));
}

/// Something like a Job's configuration.
fn config() -> impl Strategy<Value = Value> {
    let container = ("[a-c]", prop::option::of("[12]"), prop::collection::vec("[A-C]", 0..3));
    let containers = prop::collection::btree_map("[a-c]", container, 0..3);
    let labels = prop::collection::btree_map("[x-z]", "[12]", 0..3);
    (labels, prop::option::of(1..3), containers).prop_map(|(labels, parallelism, found)| {
        let container = |(name, (_, image, env)): (String, (String, Option<String>, Vec<String>))| {
            let env: std::collections::BTreeSet<String> = env.into_iter().collect();
            let env: Vec<Value> = env.into_iter().map(|name| json!({"name": name})).collect();
            let mut container = json!({"name": name, "env": env});
            image.into_iter().for_each(|image| container["image"] = json!(image));
            container
        };
        let mut config = containers_of(found.into_iter().map(container).collect());
        config["metadata"] = json!({"name": "j", "labels": labels});
        parallelism.into_iter().for_each(|parallelism: i32| config["spec"]["parallelism"] = json!(parallelism));
        config
    })
}

fn containers_of(list: Vec<Value>) -> Value {
    containers(Value::Array(list))
}

/// `value` without what is empty: whether nothing is there or an empty list is all the same.
fn full(value: &Value) -> Value {
    match value {
        Value::Object(fields) => {
            let fields = fields.iter().map(|(name, field)| (name.clone(), full(field)));
            Value::Object(fields.filter(|(_, field)| !place::is_empty(field)).collect())
        }
        Value::Array(elements) => Value::Array(elements.iter().map(full).collect()),
        other => other.clone(),
    }
}

proptest! {
    /// Whoever forces has what he says; said twice it changes nothing; and when nobody says anything more, nothing is left.
    #[test]
    fn what_is_applied_holds(steps in prop::collection::vec(("[ab]", config()), 1..8)) {
        let mut told = Told::new();
        for (manager, config) in &steps {
            let config = full(config);
            told.apply(manager, config.clone(), true);
            let live = full(&told.live);
            prop_assert!(job().fields(&config).without(&job().fields(&live)).is_empty(), "{config} is not all in {live}");
            prop_assert!(told.apply(manager, config, false).is_empty(), "a conflict with what one has");
            prop_assert_eq!(full(&told.live), live);
        }
        let nothing = json!({"metadata": {"name": "j"}});
        for manager in ["a", "b"] {
            told.apply(manager, nothing.clone(), false);
        }
        prop_assert_eq!(full(&told.live), nothing);
    }
}
