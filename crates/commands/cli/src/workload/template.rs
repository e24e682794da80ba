//! The Job spec that runs one process in one container.

use std::collections::BTreeMap;

use api::job_changes::defaults::{self, COMPLETIONS, COMPLETIONS_ANNOTATION, SHM_PATH, SHM_VOLUME, THREADS};
use api::job_changes::{DEFAULT_GPU, escape_except};
use api::stop_scope;
use proto::core_v1::PodSpec;
use serde_json::{Value, json};

use super::env_file::{self, EnvFile};
use super::heading;
use super::secret::{self, SecretUse, Target};
use super::user::{self, User};
use super::values::{self, Volume};

/// The flags that describe the container and how it is retried.
#[derive(Debug, clap::Args)]
pub struct TemplateArgs {
    /// The container image
    #[arg(long, value_name = "IMAGE", required = true, help_heading = heading::CONTAINER)]
    pub image: Option<String>,
    /// Set an environment variable; NAME alone copies it from your environment. Repeatable
    #[arg(short, long, value_name = "NAME[=VALUE]", value_parser = values::variable, help_heading = heading::CONTAINER)]
    env: Vec<(String, String)>,
    /// Set the variables in a file of NAME=VALUE lines. Like those of --env, which override them, they are stored in the Job.
    /// Repeatable
    #[arg(long, value_name = "FILE", value_parser = env_file::read, help_heading = heading::CONTAINER)]
    env_file: Vec<EnvFile>,
    /// Pass a Secret without storing its values in the Job: NAME sets a variable for each key, NAME:/DIR mounts a file for
    /// each key, and VARIABLE=NAME/KEY sets one variable. Create Secrets with `job submit`. Repeatable
    #[arg(long, value_name = "SECRET", value_parser = secret::parse, help_heading = heading::CONTAINER)]
    secret: Vec<SecretUse>,
    /// Run as this user and group. Names are looked up on this machine, not in the image
    #[arg(short, long, value_name = "USER[:GROUP]", value_parser = user::parse, help_heading = heading::CONTAINER)]
    pub user: Option<User>,
    /// Run as this ServiceAccount, which raftsman and kubectl use inside the container [default: "default"]
    #[arg(long, alias = "serviceaccount", value_name = "NAME", value_parser = values::service_account)]
    #[arg(help_heading = heading::CONTAINER)]
    service_account: Option<String>,
    /// CPUs to reserve and be limited to, such as 2 or 500m. Rounded up, also the default of OMP_NUM_THREADS
    #[arg(long, visible_alias = "cpus", value_name = "QUANTITY", value_parser = values::cpu)]
    #[arg(help_heading = heading::RESOURCES)]
    cpu: Option<String>,
    /// Memory to reserve and be limited to, such as 512Mi or 4Gi. /dev/shm can use all of it
    #[arg(long, value_name = "QUANTITY", value_parser = values::memory, help_heading = heading::RESOURCES)]
    memory: Option<String>,
    /// Number of GPUs
    #[arg(long, alias = "gpu", value_name = "N", value_parser = values::gpus, help_heading = heading::RESOURCES)]
    gpus: Option<u16>,
    /// The resource that --gpus requests
    #[arg(long, value_name = "NAME", default_value = DEFAULT_GPU, requires = "gpus", help_heading = heading::RESOURCES)]
    gpu_resource: String,
    /// How often to retry a failed command. Each index of an array counts separately
    #[arg(long, value_name = "N", default_value_t = 0, value_parser = clap::value_parser!(i32).range(0..))]
    #[arg(help_heading = heading::LIMITS)]
    retries: i32,
    /// Keep using the nodes and GPUs on which this Job, or your other Jobs, have failed
    #[arg(long, help_heading = heading::PLACEMENT)]
    no_avoid_failed_nodes: bool,
    /// Fail the Job after this long, such as 90s or 1h30m. Includes retries and all tasks of an array, but not the wait
    /// for dependencies or in a queue
    #[arg(long, value_name = "DURATION", value_parser = values::seconds, help_heading = heading::LIMITS)]
    timeout: Option<u32>,
    /// Fail an attempt whose command has run this long (each task of an array separately). No waiting counts
    #[arg(long, value_name = "DURATION", value_parser = values::seconds_with_unit, help_heading = heading::LIMITS)]
    task_timeout: Option<u32>,
    /// Fail an attempt that has printed nothing for this long, such as 20m. In a gang, all ranks must be silent
    #[arg(long, value_name = "DURATION", value_parser = values::seconds_with_unit, help_heading = heading::LIMITS)]
    pub(super) stall_timeout: Option<u32>,
    /// Send the command a signal this long (default: 60s) before its time limit or that of its queue, such as USR1@5m, and
    /// first at any other planned stop. The attempt then fails even if it exits with 0
    #[arg(long, value_name = "SIGNAL[@TIME]", value_parser = values::signal, help_heading = heading::LIMITS)]
    pub(super) signal: Option<(&'static str, u32)>,
    /// Fail an attempt whose container has not started this long after it was assigned to a node
    #[arg(long, value_name = "DURATION", value_parser = values::seconds, help_heading = heading::LIMITS)]
    start_timeout: Option<u32>,
    /// Time between the stop signal and SIGKILL, at a timeout, a cancellation, a drain or a preemption [default: 30s]
    #[arg(long, value_name = "DURATION", value_parser = values::seconds_or_zero, help_heading = heading::LIMITS)]
    grace_period: Option<u32>,
    /// Working directory in the container [default: the image's]
    #[arg(short, long, value_name = "DIR", value_parser = values::absolute_path, help_heading = heading::CONTAINER)]
    workdir: Option<String>,
    /// Mount a path of the node into the container. CLAIM:PATH mounts a PersistentVolumeClaim. Repeatable
    #[arg(short, long, value_name = "HOST_PATH[:PATH][:ro]", value_parser = values::volume)]
    #[arg(help_heading = heading::FILES)]
    pub(super) volume: Vec<Volume>,
    /// Run only on nodes with this label, such as kubernetes.io/hostname=NODE. Repeatable
    #[arg(long, value_name = "KEY=VALUE", value_delimiter = ',', value_parser = values::label)]
    #[arg(help_heading = heading::PLACEMENT)]
    node_selector: Vec<(String, String)>,
    /// Also run on nodes with this taint. Without VALUE or EFFECT, any matches. Repeatable
    #[arg(long, value_name = "KEY[=VALUE][:EFFECT]", value_delimiter = ',', value_parser = values::toleration)]
    #[arg(help_heading = heading::PLACEMENT)]
    tolerate: Vec<Value>,
    /// Wait in this queue until it has quota for the Job
    #[arg(long, value_name = "NAME", help_heading = heading::PLACEMENT)]
    queue: Option<String>,
    /// The PriorityClass of the Pods, which also orders the Job in its queue, or a WorkloadPriorityClass, which does only that
    #[arg(long, value_name = "NAME", help_heading = heading::PLACEMENT)]
    priority_class: Option<String>,
    /// Add a label to the created objects and their Pods. Repeatable
    #[arg(short, long, alias = "labels", value_name = "KEY=VALUE", value_delimiter = ',', value_parser = values::label)]
    label: Vec<(String, String)>,
}

/// What runs in the container. Flags override its image, its variables and its working directory.
#[derive(Debug, Default)]
pub struct Process {
    pub image: Option<String>,
    /// The columns of a sweep. They override defaults, and arguments and values can use them as `$(NAME)`.
    pub expanded: Vec<String>,
    /// The size of its array.
    pub completions: Option<i32>,
    /// Whether arguments and values can use the current memory limit as `$(NAME)`.
    pub has_memory_variable: bool,
    /// Empty: the image's command.
    pub argv: Vec<String>,
    pub keep_entrypoint: bool,
    pub env: Vec<(String, String)>,
    pub workdir: Option<String>,
    /// UID and GID.
    pub user: Option<(u32, u32)>,
}

impl Process {
    fn escape(&self, text: &str) -> String {
        let names = self.expanded.iter().map(String::as_str).chain(self.completions.map(|_| COMPLETIONS));
        let names = names.chain(self.has_memory_variable.then_some(api::job_memory::VARIABLE));
        escape_except(text, &Vec::from_iter(names))
    }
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
        let secrets =
            self.secret_volumes().map(|(name, secret, _)| json!({"name": name, "secret": {"secretName": secret}}));
        let volumes: Value = self.volume.iter().enumerate().map(volume).chain(secrets).collect();
        let annotations = json!({
            stop_scope::ANNOTATION: stop_scope::SESSION,
            defaults::ANNOTATION: "true",
            COMPLETIONS_ANNOTATION: process.completions.map(|size| size.to_string()),
        });
        let mut spec = json!({
            "backoffLimit": self.retries,
            "activeDeadlineSeconds": self.timeout,
            "startDeadlineSeconds": self.start_timeout,
            "avoidFailedNodes": self.no_avoid_failed_nodes.then_some(false),
            "deadlineSignal": self.signal.map(|(signal, seconds)| json!({"signal": signal, "secondsBefore": seconds})),
            "template": {
                "metadata": {"labels": self.labels(), "annotations": annotations},
                "spec": {
                    "restartPolicy": "Never",
                    "serviceAccountName": self.service_account,
                    "priorityClassName": self.priority_class,
                    "nodeSelector": self.node_selector.iter().cloned().collect::<BTreeMap<_, _>>(),
                    "tolerations": self.tolerate,
                    "terminationGracePeriodSeconds": self.grace_period,
                    "runDeadlineSeconds": self.task_timeout,
                    "stallDeadlineSeconds": self.stall_timeout,
                    // Otherwise the command is PID 1, which ignores every signal that it has no handler for.
                    "shareProcessNamespace": true,
                    "containers": [self.container(process)],
                    "volumes": volumes,
                },
            },
        });
        add_defaults(&mut spec["template"]["spec"], &process.expanded);
        spec
    }

    /// The volume's name, the Secret's name and the mount path.
    fn secret_volumes(&self) -> impl Iterator<Item = (String, &String, &String)> {
        self.secret.iter().enumerate().filter_map(|(index, secret)| match &secret.target {
            Target::Directory(path) => Some((format!("secret-{index}"), &secret.name, path)),
            _ => None,
        })
    }

    fn variables(&self, process: &Process) -> Value {
        let mut own = self.own_variables(process);
        let is_free = |name: &str| !own.contains_key(name) && process.expanded.iter().all(|column| column != name);
        let source = json!({"fieldRef": {"fieldPath": format!("metadata.annotations['{COMPLETIONS_ANNOTATION}']")}});
        let size = is_free(COMPLETIONS).then(|| json!({"name": COMPLETIONS, "valueFrom": source}));
        // It comes first, because a value can refer only to earlier variables.
        let size = process.completions.and_then(|_| own.remove(COMPLETIONS).or(size));
        size.into_iter().chain(own.into_values()).collect()
    }

    fn own_variables<'a>(&'a self, process: &'a Process) -> BTreeMap<&'a str, Value> {
        let files = self.env_file.iter().flat_map(|file| &file.variables);
        let plain =
            process.env.iter().filter(|(name, _)| !process.expanded.contains(name)).chain(files).chain(&self.env);
        let mut all: BTreeMap<&str, Value> =
            plain.map(|(name, value)| (name.as_str(), json!({"name": name, "value": process.escape(value)}))).collect();
        for secret in &self.secret {
            if let Target::Variable { name, key } = &secret.target {
                all.insert(
                    name,
                    json!({"name": name, "valueFrom": {"secretKeyRef": {"name": secret.name, "key": key}}}),
                );
            }
        }
        all
    }

    fn container(&self, process: &Process) -> Value {
        let user = self.user.map(|User { uid, gid }| User { uid, gid: gid.or(process.user.map(|(_, gid)| gid)) });
        let user = user.or(process.user.map(|(uid, gid)| User { uid, gid: Some(gid) }));
        let whole_secrets = self.secret.iter().filter(|secret| secret.target == Target::Variables);
        let secrets =
            self.secret_volumes().map(|(name, _, path)| json!({"name": name, "mountPath": path, "readOnly": true}));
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
            "image": self.image.as_ref().or(process.image.as_ref()),
            "env": self.variables(process),
            "envFrom": whole_secrets.map(|secret| json!({"secretRef": {"name": secret.name}})).collect::<Value>(),
            "workingDir": self.workdir.as_ref().or(process.workdir.as_ref()),
            "resources": {"requests": requests, "limits": limits},
            "securityContext": user.map(|User { uid, gid }| json!({"runAsUser": uid, "runAsGroup": gid})),
            "volumeMounts": self.volume.iter().enumerate().map(mount).chain(secrets).collect::<Value>(),
        });
        let field = if process.keep_entrypoint { "args" } else { "command" };
        container[field] = process.argv.iter().map(|word| process.escape(word)).collect();
        container
    }
}

/// Adds to a Pod's spec what follows from its resources.
fn add_defaults(pod: &mut Value, columns: &[String]) {
    // `Draft::new` reports an invalid spec.
    let Ok(decoded) = proto::json::decode::<PodSpec>(without_unset(pod.clone()).to_string().as_bytes()) else { return };
    let mut push = |path: &str, item: Value| {
        pod.pointer_mut(path).and_then(Value::as_array_mut).expect("job_spec writes this list").push(item);
    };
    if defaults::lacks_threads(&decoded.value.containers[0], columns) {
        push("/containers/0/env", default_threads());
    }
    if defaults::lacks_shm(&decoded.value) {
        push("/volumes", json!({"name": SHM_VOLUME, "emptyDir": {"medium": "Memory"}}));
        push("/containers/0/volumeMounts", json!({"name": SHM_VOLUME, "mountPath": SHM_PATH}));
    }
}

fn default_threads() -> Value {
    json!({"name": THREADS, "valueFrom": {"resourceFieldRef": {"resource": "limits.cpu"}}})
}

/// A Pod's spec without what only follows from its resources.
pub fn without_defaults(mut pod: Value) -> Value {
    for path in ["/volumes", "/containers/0/volumeMounts", "/containers/0/env"] {
        if let Some(Value::Array(list)) = pod.pointer_mut(path) {
            list.retain(|item| item["name"] != SHM_VOLUME && *item != default_threads());
        }
    }
    without_unset(pod)
}

fn volume_name(index: usize) -> String {
    format!("host-{index}")
}

/// Removes the fields that are null, or empty lists or maps. An empty map that selects a policy or a type of volume stays.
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
            Value::Object(
                fields
                    .filter(|(key, value)| ["gang", "nodeCache", "emptyDir"].contains(&key.as_str()) || is_set(value))
                    .collect(),
            )
        }
        other => other,
    }
}
