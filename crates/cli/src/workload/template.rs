//! The Job spec that runs one process in one container.

use std::collections::BTreeMap;

use api::job_changes::{DEFAULT_GPU, escape};
use serde_json::{Value, json};

use super::values::{self, Volume};

/// The flags that describe the container and how it is retried.
#[derive(Debug, clap::Args)]
pub struct TemplateArgs {
    /// The container image
    #[arg(long, value_name = "IMAGE")]
    pub image: String,
    /// Set an environment variable; NAME alone copies it from your environment. Repeatable
    #[arg(short, long, value_name = "NAME[=VALUE]", value_parser = values::variable)]
    env: Vec<(String, String)>,
    /// CPUs to reserve and be limited to, such as 2 or 500m
    #[arg(long, visible_alias = "cpus", value_name = "QUANTITY", value_parser = values::cpu)]
    cpu: Option<String>,
    /// Memory to reserve and be limited to, such as 512Mi or 4Gi
    #[arg(long, value_name = "QUANTITY", value_parser = values::memory)]
    memory: Option<String>,
    /// Number of GPUs
    #[arg(long, alias = "gpu", value_name = "N")]
    gpus: Option<u16>,
    /// The resource that --gpus requests
    #[arg(long, value_name = "NAME", default_value = DEFAULT_GPU, requires = "gpus")]
    gpu_resource: String,
    /// How often to retry a failed command (each index of an array separately)
    #[arg(long, value_name = "N", default_value_t = 0, value_parser = clap::value_parser!(i32).range(0..))]
    retries: i32,
    /// Fail the Job after this long, such as 90s or 1h30m. Includes retries, but not the wait for dependencies or in a queue
    #[arg(long, value_name = "DURATION", value_parser = values::seconds)]
    timeout: Option<u32>,
    /// Fail an attempt whose container has not started this long after it was assigned to a node
    #[arg(long, value_name = "DURATION", value_parser = values::seconds)]
    start_timeout: Option<u32>,
    /// Working directory in the container [default: the image's]
    #[arg(short, long, value_name = "DIR", value_parser = values::absolute_path)]
    workdir: Option<String>,
    /// Mount a path of the node, or with CLAIM:PATH a PersistentVolumeClaim, into the container. Repeatable
    #[arg(short, long, value_name = "HOST_PATH[:PATH][:ro]", value_parser = values::volume)]
    volume: Vec<Volume>,
    /// Wait in this queue until it has quota for the Job
    #[arg(long, value_name = "NAME")]
    queue: Option<String>,
    /// The PriorityClass of the Pods, which also orders the Job in its queue
    #[arg(long, value_name = "NAME")]
    priority_class: Option<String>,
    /// Add a label to the created objects and their Pods. Repeatable
    #[arg(short, long, alias = "labels", value_name = "KEY=VALUE", value_delimiter = ',', value_parser = values::label)]
    label: Vec<(String, String)>,
}

/// What runs in the container. Flags override its variables and its working directory.
#[derive(Debug, Default)]
pub struct Process {
    /// Empty: the image's command.
    pub argv: Vec<String>,
    pub keep_entrypoint: bool,
    pub env: Vec<(String, String)>,
    pub workdir: Option<String>,
    /// UID and GID.
    pub user: Option<(u32, u32)>,
}

impl TemplateArgs {
    pub fn labels(&self) -> BTreeMap<&str, &str> {
        self.label.iter().map(|(key, value)| (key.as_str(), value.as_str())).collect()
    }

    /// The labels of a Job. Its Pods and its CronJob do not name the queue.
    pub fn job_labels(&self) -> BTreeMap<&str, &str> {
        let mut labels = self.labels();
        labels.extend(self.queue.as_deref().map(|queue| (api::queue::QUEUE_LABEL, queue)));
        labels
    }

    /// Whether a `--volume` provides this path of the container.
    pub fn mounts(&self, path: &str) -> bool {
        self.volume.iter().any(|volume| std::path::Path::new(path).starts_with(&volume.container))
    }

    /// The `spec` of a Job. It may contain unset fields; see [`without_unset`].
    pub fn job_spec(&self, process: &Process) -> Value {
        let volume = |(index, Volume { source, .. }): (usize, &Volume)| match source.starts_with('/') {
            true => json!({"name": volume_name(index), "hostPath": {"path": source}}),
            false => json!({"name": volume_name(index), "persistentVolumeClaim": {"claimName": source}}),
        };
        json!({
            "backoffLimit": self.retries,
            "activeDeadlineSeconds": self.timeout,
            "startDeadlineSeconds": self.start_timeout,
            "template": {
                "metadata": {"labels": self.labels()},
                "spec": {
                    "restartPolicy": "Never",
                    "priorityClassName": self.priority_class,
                    // Otherwise the command is PID 1, which ignores every signal that it has no handler for.
                    "shareProcessNamespace": true,
                    "containers": [self.container(process)],
                    "volumes": self.volume.iter().enumerate().map(volume).collect::<Value>(),
                },
            },
        })
    }

    fn container(&self, process: &Process) -> Value {
        let variables: BTreeMap<_, _> =
            process.env.iter().chain(&self.env).map(|(name, value)| (name, value)).collect();
        let env: Value = variables.iter().map(|(name, value)| json!({"name": name, "value": escape(value)})).collect();
        let mount = |(index, volume): (usize, &Volume)| {
            let read_only = volume.read_only.then_some(true);
            json!({"name": volume_name(index), "mountPath": volume.container, "readOnly": read_only})
        };
        let requests = json!({"cpu": self.cpu, "memory": self.memory});
        let mut limits = requests.clone();
        if let Some(gpus @ 1..) = self.gpus {
            limits[&self.gpu_resource] = json!(gpus.to_string());
        }
        let mut container = json!({
            "name": "main",
            "image": self.image,
            "env": env,
            "workingDir": self.workdir.as_ref().or(process.workdir.as_ref()),
            "resources": {"requests": requests, "limits": limits},
            "securityContext": process.user.map(|(uid, gid)| json!({"runAsUser": uid, "runAsGroup": gid})),
            "volumeMounts": self.volume.iter().enumerate().map(mount).collect::<Value>(),
        });
        let field = if process.keep_entrypoint { "args" } else { "command" };
        container[field] = process.argv.iter().map(|word| escape(word)).collect();
        container
    }
}

fn volume_name(index: usize) -> String {
    format!("host-{index}")
}

/// Removes the fields that are null, or empty lists or maps. An empty `gang` stays, because it selects that policy.
pub fn without_unset(value: Value) -> Value {
    let is_set = |value: &Value| match value {
        Value::Null => false,
        Value::Array(items) => !items.is_empty(),
        Value::Object(fields) => !fields.is_empty(),
        _ => true,
    };
    match value {
        Value::Array(items) => items.into_iter().map(without_unset).collect(),
        Value::Object(fields) => {
            let fields = fields.into_iter().map(|(key, value)| (key, without_unset(value)));
            Value::Object(fields.filter(|(key, value)| key == "gang" || is_set(value)).collect())
        }
        other => other,
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use serde_json::json;

    proptest! {
        #[test]
        fn printed_yaml_reads_back_unchanged(
            words in prop::collection::vec("[-+._:#0-9ebxonyNY \n\t'\"\\\\]{0,6}|[a \n\t#]{70,200}|(?s:.{0,8})", 1..8),
        ) {
            let object = json!({"command": words, "name": "main"});
            let yaml = crate::print::yaml(&object).unwrap();
            prop_assert_eq!(manifest::read_one(yaml.as_bytes()).unwrap().value, object, "{}", yaml);
        }
    }
}
