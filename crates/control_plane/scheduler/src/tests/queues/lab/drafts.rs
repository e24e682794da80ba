//! Builds queued Jobs and their quotas.

use api::proto::json::{Json, decode};
use serde_json::{Value, json};

use super::GPU;

pub fn object<T: Json>(value: &Value) -> T {
    decode(value.to_string().as_bytes()).unwrap().value
}

pub(super) fn merge(into: &mut Value, patch: Value) {
    match patch {
        Value::Object(fields) if into.is_object() => fields.into_iter().for_each(|(key, it)| merge(&mut into[key], it)),
        other => *into = other,
    }
}

/// GPUs by flavor.
pub fn groups(quotas: &[(&str, i64)]) -> Value {
    let flavor = |(name, gpus): &(&str, i64)| json!({"name": name, "resources": [{"name": GPU, "nominalQuota": gpus.to_string()}]});
    json!([{"coveredResources": [GPU], "flavors": Vec::from_iter(quotas.iter().map(flavor))}])
}

#[derive(Clone)]
pub struct Draft {
    pub(super) job: Value,
    pub(super) gpus: i64,
    pub(super) seconds: i64,
}

pub fn job(queue: &str, gpus: i64, seconds: i64) -> Draft {
    let pod = json!({"terminationGracePeriodSeconds": 30, "containers": [{"resources": {"requests": {GPU: gpus.to_string()}}}]});
    let job = json!({"spec": {"completions": 1, "template": {"spec": pod}}, "status": {"queue": {"name": queue}}});
    Draft { job, gpus, seconds }
}

impl Draft {
    pub fn with(mut self, patch: Value) -> Draft {
        merge(&mut self.job, patch);
        self
    }

    pub fn pod(self, spec: Value) -> Draft {
        self.with(json!({"spec": {"template": {"spec": spec}}}))
    }

    pub fn on(self, node: usize) -> Draft {
        self.pod(json!({"nodeSelector": {"name": format!("n{node}")}}))
    }

    pub fn pods(self, completions: i64, parallelism: i64) -> Draft {
        self.with(json!({"spec": {"completions": completions, "parallelism": parallelism}}))
    }

    pub fn gang(self, size: i64) -> Draft {
        self.pods(size, size).with(json!({"spec": {"scheduling": {"schedulingPolicy": {"gang": {}}}}}))
    }

    pub fn class(self, value: i32) -> Draft {
        let queue = json!({"priority": value, "priorityFromClass": true});
        self.with(json!({"status": {"queue": queue}}))
            .pod(json!({"priority": value, "resolvedPriorityClass": {"value": value}}))
    }
}
