//! Random objects of any kind, driven by the schema, and their protobuf form. The server's codecs are not used.

use base64::Engine;
use prost::encoding;
use proto::schema::{self, FieldSchema, MessageSchema};
use rand::RngExt;
use rand::rngs::StdRng;
use serde_json::{Value, json};

/// A valid object of this kind.
pub fn valid(kind: &str, name: &str) -> Value {
    let container = json!({"name": "c", "image": "i"});
    let nfs = json!({"name": "v", "nfs": {"server": "s", "path": "/p"}});
    let pod = json!({"restartPolicy": "Never", "containers": [container], "volumes": [nfs]});
    let job = json!({"template": {"spec": pod}});
    let mut object = match kind {
        "Pod" => json!({"spec": pod}),
        "PodTemplate" => job,
        "Job" => json!({"spec": job}),
        "CronJob" => json!({"spec": {"schedule": "0 0 * * *", "jobTemplate": {"spec": job}}}),
        "Service" => json!({"spec": {"clusterIP": "None", "ports": [{"port": 80}]}}),
        "EndpointSlice" => json!({"addressType": "IPv4"}),
        "Event" => json!({"involvedObject": {"kind": "Pod", "namespace": "default", "name": "p"}}),
        "Role" | "ClusterRole" => json!({"rules": [{"verbs": ["get"], "apiGroups": [""], "resources": ["pods"]}]}),
        "RoleBinding" | "ClusterRoleBinding" => json!({"roleRef": {"kind": "ClusterRole", "name": "view"}}),
        "PersistentVolumeClaim" => {
            json!({"spec": {"accessModes": ["ReadWriteMany"], "resources": {"requests": {"storage": "1Gi"}}}})
        }
        "PersistentVolume" => {
            json!({"spec": {"accessModes": ["ReadWriteOnce"], "capacity": {"storage": "1Gi"}, "nfs": nfs["nfs"]}})
        }
        "ClusterQueue" | "Cohort" => {
            let flavor = json!({"name": "f", "resources": [{"name": "cpu", "nominalQuota": "1"}]});
            json!({"spec": {"resourceGroups": [{"coveredResources": ["cpu"], "flavors": [flavor]}]}})
        }
        "LocalQueue" => json!({"spec": {"clusterQueue": "stored"}}),
        "WorkloadPriorityClass" => json!({"value": 1}),
        "StorageClass" => json!({"provisioner": "raftsman.io/local"}),
        _ => json!({}),
    };
    object["metadata"] = json!({"name": name});
    object
}

/// Sets one random field. With `special`, it is a quantity, time, IntOrString or raw JSON, and may be invalid.
pub fn mutate(object: &mut Value, message: &'static MessageSchema, special: bool, random: &mut StdRng) {
    // These decide which object a request is about.
    const KEPT: [&str; 5] = ["name", "generateName", "namespace", "resourceVersion", "uid"];
    let wanted = |field: &&FieldSchema| {
        let kept = message.name.ends_with(".ObjectMeta") && KEPT.contains(&field.json_name);
        !kept && if special { holds_special(field) } else { !inner(field).is_some_and(|inner| inner.scalar) }
    };
    // Fields that are set are chosen more often, so that the walk gets into containers.
    let weight = |field: &FieldSchema| {
        if object.get(field.json_name).is_some() && field.json_name != "metadata" { 6 } else { 1 }
    };
    let fields: Vec<&FieldSchema> =
        message.fields.iter().filter(wanted).flat_map(|field| std::iter::repeat_n(field, weight(field))).collect();
    if fields.is_empty() {
        return;
    }
    let field = pick(&fields, random);
    if !object.is_object() {
        *object = json!({});
    }
    let mut slot = if field.inline { object } else { &mut object[field.json_name] };
    if field.map {
        slot = &mut slot[pick(&["cpu", "memory", "a.io/b", "no key"], random)];
    } else if field.repeated {
        if slot.as_array().is_none_or(Vec::is_empty) {
            *slot = json!([null]);
        }
        slot = &mut slot[0];
    }
    match inner(field) {
        Some(inner) if inner.scalar => *slot = special_value(inner, random),
        Some(inner) if inner.wrapper => *slot = json!(["a"]),
        Some(inner) => {
            if slot.is_null() {
                *slot = json!({});
            }
            mutate(slot, inner, special, random);
        }
        None => *slot = plain_value(field.scalar, random),
    }
}

fn inner(field: &FieldSchema) -> Option<&'static MessageSchema> {
    schema::message(field.message_name)
}

fn holds_special(field: &FieldSchema) -> bool {
    inner(field).is_some_and(|inner| inner.scalar || inner.fields.iter().any(holds_special))
}

fn pick<T: Clone>(items: &[T], random: &mut StdRng) -> T {
    items[random.random_range(0..items.len())].clone()
}

fn plain_value(scalar: &str, random: &mut StdRng) -> Value {
    match scalar {
        "bool" => random.random_bool(0.5).into(),
        "bytes" => "YQ==".into(),
        "string" => pick(&["", "a", "A_b", "/a", "Never", "ä 100%"], random).into(),
        _ => pick(&[-1, 0, 1, 80, i32::MAX], random).into(),
    }
}

fn special_value(message: &MessageSchema, random: &mut StdRng) -> Value {
    match message.name.rsplit('.').next() {
        Some("Quantity") => pick(&["1", "0.5", "1024Mi", " 2Gi", "-1", "1e99", "9000GB", "1 Gi", "x"], random).into(),
        Some("Time" | "MicroTime") => {
            let year = pick(&["1969", "2026", "9999", "+10000", "-0001"], random);
            let fraction = if message.name.ends_with("MicroTime") { ".000000" } else { "" };
            format!("{year}-01-01T00:00:00{fraction}Z").into()
        }
        Some("IntOrString") => pick(&[json!(0), json!(80), json!(-1), json!("web"), json!("80")], random),
        Some("FieldsV1" | "RawExtension") => {
            (0..pick(&[0, 3, 101], random)).fold(json!({}), |inner, _| json!({"f:a": inner}))
        }
        _ => panic!("{} has its own JSON form: add valid and invalid values for it", message.name),
    }
}

/// The protobuf form of a JSON value of this type.
pub fn encode(value: &Value, message: &MessageSchema) -> Vec<u8> {
    let mut out = Vec::new();
    match (message.name.rsplit('.').next(), value) {
        (Some("Quantity"), text) => put(1, "string", text, &mut out),
        (Some("Time" | "MicroTime"), Value::String(text)) => {
            let at = chrono::NaiveDateTime::parse_from_str(text, "%Y-%m-%dT%H:%M:%S%.fZ").expect("a time").and_utc();
            encoding::int64::encode(1, &at.timestamp(), &mut out);
            encoding::uint32::encode(2, &at.timestamp_subsec_nanos(), &mut out);
        }
        (Some("IntOrString"), Value::String(_)) => {
            encoding::int64::encode(1, &1, &mut out);
            put(3, "string", value, &mut out);
        }
        (Some("IntOrString"), number) => put(2, "int32", number, &mut out),
        (Some("FieldsV1" | "RawExtension"), raw) => encoding::string::encode(1, &raw.to_string(), &mut out),
        (_, Value::Array(items)) => items.iter().for_each(|item| put(1, "string", item, &mut out)),
        _ => message.fields.iter().for_each(|field| encode_field(value, field, &mut out)),
    }
    out
}

fn encode_field(object: &Value, field: &FieldSchema, out: &mut Vec<u8>) {
    let one = |number, value: &Value, out: &mut Vec<u8>| match inner(field) {
        Some(inner) => encoding::bytes::encode(number, &encode(value, inner), out),
        None => put(number, field.scalar, value, out),
    };
    match &object[field.json_name] {
        _ if field.inline => one(field.number, object, out),
        Value::Null => {}
        Value::Array(items) if field.repeated => items.iter().for_each(|item| one(field.number, item, out)),
        Value::Object(entries) if field.map => {
            for (key, value) in entries {
                let mut entry = Vec::new();
                encoding::string::encode(1, key, &mut entry);
                one(2, value, &mut entry);
                encoding::bytes::encode(field.number, &entry, out);
            }
        }
        value => one(field.number, value, out),
    }
}

fn put(number: u32, scalar: &str, value: &Value, out: &mut Vec<u8>) {
    match value {
        Value::String(text) if scalar == "bytes" => {
            let bytes = base64::engine::general_purpose::STANDARD.decode(text).expect("base64");
            encoding::bytes::encode(number, &bytes, out);
        }
        Value::String(text) => encoding::string::encode(number, text, out),
        Value::Bool(flag) => encoding::bool::encode(number, flag, out),
        number_value => encoding::int64::encode(number, &number_value.as_i64().expect("an integer"), out),
    }
}
