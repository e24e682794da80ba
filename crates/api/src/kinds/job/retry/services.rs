//! A retry has a new name, so a Service that selects its Job by name loses the Pods, and their DNS names change.

use proto::batch_v1::Job;
use proto::core_v1::Service;

use super::known_as;
use crate::indexes::is_indexed;
use crate::kinds::job::generated::{CONTROLLER_UID, JOB_NAME, LEGACY_CONTROLLER_UID, LEGACY_JOB_NAME};
use crate::meta::Object;

/// A Service that selects an earlier attempt, and would not select its retry.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
#[error("the Service {service} selects {key}={value}, so it will not reach the Pods of {retry} or give them hostnames")]
pub struct Stranded {
    service: String,
    key: &'static str,
    value: String,
    retry: String,
}

/// The first of the `services` that `retry`, which follows `previous`, leaves behind.
pub fn stranded(previous: &Job, retry: &Job, services: &[Service]) -> Option<Stranded> {
    let old_values = [previous.name(), known_as(previous), previous.uid()];
    // With a manual selector, the template keeps its labels.
    let template = retry.spec.as_ref().and_then(|spec| spec.template.as_ref()?.metadata.as_ref());
    services.iter().find_map(|service| {
        [LEGACY_JOB_NAME, JOB_NAME, LEGACY_CONTROLLER_UID, CONTROLLER_UID].into_iter().find_map(|key| {
            let value = service.spec.as_ref()?.selector.get(key)?;
            let is_kept = template.is_some_and(|template| template.labels.get(key) == Some(value));
            (old_values.contains(&value.as_str()) && !is_kept).then(|| Stranded {
                service: service.name().to_owned(),
                key,
                value: value.clone(),
                retry: retry.name().to_owned(),
            })
        })
    })
}

/// The warning for a retry whose Pods have DNS names, which its command may spell out.
pub fn renamed_hosts(previous: &Job, retry: &Job) -> Option<String> {
    let spec = retry.spec.as_ref().filter(|spec| is_indexed(spec))?;
    let subdomain = &spec.template.as_ref()?.spec.as_ref()?.subdomain;
    let old = previous.name();
    let new = retry.name();
    (!subdomain.is_empty())
        .then(|| format!("the hostnames of the Pods change, such as {old}-0.{subdomain} to {new}-0.{subdomain}"))
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    fn job(name: &str, labels: &Value) -> Job {
        let job = json!({
            "metadata": {"name": name, "uid": format!("uid-{name}")},
            "spec": {"template": {"metadata": {"labels": labels}}},
            "status": {"retryOf": "ring"},
        });
        proto::json::decode(job.to_string().as_bytes()).unwrap().value
    }

    #[test]
    fn only_a_selector_that_names_an_earlier_attempt_is_stranded() {
        let none = json!({});
        for (selector, labels, expected) in [
            (json!({"job-name": "ring"}), &none, true),
            (json!({JOB_NAME: "ring-r1"}), &none, true),
            (json!({CONTROLLER_UID: "uid-ring-r1"}), &none, true),
            (json!({"job-name": "ring-r2"}), &none, false),
            (json!({"app": "ring"}), &none, false),
            (json!({"job-name": "ring"}), &json!({"job-name": "ring"}), false),
        ] {
            let service = json!({"metadata": {"name": "workers"}, "spec": {"selector": selector}});
            let service = proto::json::decode::<Service>(service.to_string().as_bytes()).unwrap().value;
            let found = stranded(&job("ring-r1", labels), &job("ring-r2", labels), &[service]);
            assert_eq!(found.is_some(), expected, "{selector} {labels}");
        }
    }
}
