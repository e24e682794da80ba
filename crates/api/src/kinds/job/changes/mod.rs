//! Applies the changes of a retry or a manual run to its Job, and lists them in `status.changes`.

mod arguments;
mod code;
pub mod defaults;
mod placement;

use std::collections::BTreeSet;

use prost::Message;
use proto::batch_v1::{Job, JobFailure, JobMemoryRetry, JobSpec};
use proto::core_v1::{Container, EnvVar, PodSpec, PodTemplateSpec};
use proto::raftsman_v1::JobChanges;

pub use arguments::is_shell;
pub use code::{UPLOAD_EXCLUDES, UPLOAD_PATHS, short_digest, uploads};

use crate::defaults::pull_policy;
use crate::log_run::DEFAULT_CONTAINER;
use crate::quantity::Quantity;
use crate::{job_memory, meta, names, parameters, resources};

/// Less than this is a mistaken unit, such as Docker's `512m` or Slurm's `512`.
pub const MEMORY_MIN: i64 = 1_000_000;
/// The resource of a GPU, unless the container or the request names another.
pub const DEFAULT_GPU: &str = "nvidia.com/gpu";

/// Bytes of the encoded changes.
const BYTES_MAX: usize = 64 << 10;
/// Entries of `status.changes`, and the bytes of each.
const ENTRIES_MAX: usize = 100;
const ENTRY_MAX: usize = 256;

/// Why changes cannot be applied.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    /// A malformed value.
    #[error("invalid {field} {value:?}: expected {expected}")]
    Value {
        /// The field of `JobChanges`.
        field: &'static str,
        /// Its beginning.
        value: String,
        /// What is allowed.
        expected: &'static str,
    },
    /// A field that only qualifies another one.
    #[error("{0} has no effect without {1}")]
    Unused(&'static str, &'static str),
    /// A limit.
    #[error("too many changes: at most {ENTRIES_MAX} of a Job, and {} KiB in one request", BYTES_MAX >> 10)]
    TooLarge,
    /// The named container, and those that exist.
    #[error("the Job has no container {0:?}; choose one of {1}")]
    NoContainer(String, String),
    /// The containers that have failed.
    #[error("several containers have failed ({0}); choose the one to change with --container")]
    Ambiguous(String),
    /// The container's name.
    #[error(
        "container {0} runs its image's default command, to which no arguments can be appended; state the command in \
         the template, or pass a variable with --env"
    )]
    DefaultCommand(String),
    /// The container's name, and its interpreter with the option.
    #[error(
        "container {0} runs an inline script (`{1}`) that would ignore the arguments; pass a variable with --env, or \
         make the script use them, as in `sh -c 'command \"$@\"' sh`"
    )]
    InlineScript(String, String),
}

/// Whether they change nothing.
pub fn is_empty(changes: &JobChanges) -> bool {
    *changes == JobChanges::default()
}

/// Changes a Job that is about to be created. `failures`, of its previous attempt, select the default container.
///
/// # Errors
/// If a value is invalid or would have no effect. The Job must then be discarded.
pub fn apply(job: &mut Job, changes: &JobChanges, failures: &[JobFailure]) -> Result<(), Error> {
    if is_empty(changes) {
        return Ok(());
    }
    validate(changes)?;
    crate::retry::template::remember(job);
    if !changes.uploads.is_empty() {
        crate::repair::code::remember_uploads(job);
    }
    let mut entries = placement::apply(job, changes);
    let spec = job.spec.get_or_insert_default();
    if let Some(seconds) = changes.timeout_seconds {
        spec.active_deadline_seconds = (seconds > 0).then_some(seconds);
        entries.push(format!("timeout={}", duration(seconds)));
    }
    if let Some(seconds) = changes.task_timeout_seconds {
        let pod = spec.template.get_or_insert_default().spec.get_or_insert_default();
        pod.run_deadline_seconds = (seconds > 0).then_some(seconds);
        entries.push(format!("task-timeout={}", duration(seconds)));
    }
    if let Some(seconds) = changes.stall_timeout_seconds {
        let pod = spec.template.get_or_insert_default().spec.get_or_insert_default();
        pod.stall_deadline_seconds = (seconds > 0).then_some(seconds);
        entries.push(format!("stall-timeout={}", duration(seconds)));
    }
    if !changes.uploads.is_empty() {
        entries
            .push(code::replace(spec.template.get_or_insert_default().spec.get_or_insert_default(), &changes.uploads)?);
    }
    if changes_container(changes) {
        let has_sizes = spec.memory_retry.is_some() || !changes.max_memory.is_empty();
        entries.extend(change_template(spec.template.get_or_insert_default(), changes, failures, has_sizes)?);
    }
    entries.extend(change_max_memory(spec, changes, failures)?);
    // In another queue, tasks that had sizes of their own may have to run together.
    if !changes.memory.is_empty() || !changes.queue.is_empty() {
        job.status.get_or_insert_default().memory_sizes.clear();
    }
    let listed = &mut job.status.get_or_insert_default().changes;
    for entry in entries.iter().map(|entry| meta::cut(entry, ENTRY_MAX)) {
        // Arguments and avoided nodes add up; any other change replaces an earlier one.
        let key = |entry: &str| entry.split('=').next().unwrap_or_default().to_owned();
        listed.retain(|earlier| {
            key(earlier) != key(entry) || matches!(key(entry).rsplit('/').next(), Some("args" | "avoid-node"))
        });
        listed.push(entry.to_owned());
    }
    if listed.len() > ENTRIES_MAX { Err(Error::TooLarge) } else { Ok(()) }
}

/// Sets `memoryRetry.max`, or raises it to a new memory limit above it. Returns the entry for `status.changes`.
fn change_max_memory(
    spec: &mut JobSpec,
    changes: &JobChanges,
    failures: &[JobFailure],
) -> Result<Option<String>, Error> {
    let Ok(max) = Quantity::parse(&changes.max_memory) else {
        let Some(max) = job_memory::Policy::of(spec).map(|policy| policy.max) else { return Ok(None) };
        let stated = &mut spec.memory_retry.get_or_insert_default().max;
        if stated.as_ref().is_some_and(|stated| Quantity::try_from(stated).is_ok_and(|stated| stated == max)) {
            return Ok(None);
        }
        *stated = Some(max.into());
        return Ok(Some(format!("max-memory={max}")));
    };
    let container = match spec.memory_retry.take().filter(|_| changes.container.is_empty()) {
        Some(earlier) => earlier.container,
        None => select(spec.template.get_or_insert_default(), changes, failures)?,
    };
    spec.memory_retry = Some(JobMemoryRetry { max: Some(max.into()), container });
    Ok(Some(format!("max-memory={max}")))
}

fn changes_container(changes: &JobChanges) -> bool {
    !is_empty(&JobChanges {
        container: String::new(),
        timeout_seconds: None,
        task_timeout_seconds: None,
        stall_timeout_seconds: None,
        max_memory: String::new(),
        uploads: Vec::new(),
        avoid_nodes: Vec::new(),
        queue: String::new(),
        ..changes.clone()
    })
}

fn validate(changes: &JobChanges) -> Result<(), Error> {
    if changes.encoded_len() > BYTES_MAX || changes.env.len() + changes.avoid_nodes.len() > ENTRIES_MAX {
        return Err(Error::TooLarge);
    }
    let require = |is_valid: bool, field, value: &str, expected| {
        is_valid.then_some(()).ok_or_else(|| Error::Value { field, value: meta::cut(value, 64).to_owned(), expected })
    };
    let is = |text: &str, test: fn(Quantity) -> bool| text.is_empty() || Quantity::parse(text).is_ok_and(test);
    let JobChanges { memory, max_memory, cpu, .. } = changes;
    for (field, value) in [("memory", memory), ("maximum of memory", max_memory)] {
        require(is(value, |bytes| bytes.value() >= MEMORY_MIN), field, value, "at least 1M, with a unit such as 4Gi")?;
    }
    require(is(cpu, |it| it.signum() > 0), "cpu", cpu, "a positive number of CPUs, such as 2 or 500m")?;
    let (gpus, seconds) = (changes.gpus.unwrap_or_default(), changes.timeout_seconds.unwrap_or_default());
    require(u16::try_from(gpus).is_ok(), "gpus", &gpus.to_string(), "0 to 65535")?;
    require(u32::try_from(seconds).is_ok(), "timeout", &seconds.to_string(), "0 to 4294967295 seconds")?;
    for (field, seconds) in
        [("task timeout", changes.task_timeout_seconds), ("stall timeout", changes.stall_timeout_seconds)]
    {
        let seconds = seconds.unwrap_or_default();
        require((0..=i32::MAX.into()).contains(&seconds), field, &seconds.to_string(), "0 to 2147483647 seconds")?;
    }
    let resource = &changes.gpu_resource;
    require(resource.is_empty() || resource.contains('/'), "GPU resource", resource, "a name such as amd.com/gpu")?;
    require(names::label_value(&changes.queue).is_empty(), "queue", &changes.queue, "the name of a LocalQueue")?;
    for node in &changes.avoid_nodes {
        require(names::dns_subdomain(node).is_empty(), "node", node, "a name from `raftsman node list`")?;
    }
    for name in changes.env.keys() {
        // The rest could be a value.
        let shown = name.split('=').next().unwrap_or_default();
        require(names::env_var(name).is_empty(), "variable name", shown, "printable ASCII characters other than '='")?;
    }
    if !resource.is_empty() && changes.gpus.is_none() {
        return Err(Error::Unused("the GPU resource", "a number of GPUs"));
    }
    if !changes.container.is_empty() && !changes_container(changes) && max_memory.is_empty() {
        return Err(Error::Unused("the container", "a change to it"));
    }
    Ok(())
}

fn containers(pod: &PodSpec) -> impl Iterator<Item = &str> {
    pod.containers.iter().chain(&pod.init_containers).map(|container| container.name.as_str())
}

/// The named container, else the one that failed, else kubectl's default.
fn select(template: &PodTemplateSpec, changes: &JobChanges, failures: &[JobFailure]) -> Result<String, Error> {
    let all: Vec<&str> = template.spec.iter().flat_map(containers).collect();
    let failed = |reason: Option<&str>| {
        let counted = failures.iter().filter(|it| !it.ignored && reason.is_none_or(|reason| it.reason == reason));
        counted.map(|it| it.container.as_str()).filter(|name| all.contains(name)).collect::<BTreeSet<&str>>()
    };
    let adds_memory = !changes.memory.is_empty() || !changes.max_memory.is_empty();
    let out_of_memory = Some(failed(Some("OOMKilled"))).filter(|names| !names.is_empty() && adds_memory);
    let failed = Vec::from_iter(out_of_memory.unwrap_or_else(|| failed(None)));
    let annotated = template.metadata.as_ref().and_then(|meta| meta.annotations.get(DEFAULT_CONTAINER));
    let default = annotated.map(String::as_str).filter(|name| all.contains(name)).or(all.first().copied());
    let name = match (changes.container.as_str(), &failed[..]) {
        ("", []) => default.unwrap_or_default(),
        ("", [only]) => only,
        ("", _) => return Err(Error::Ambiguous(failed.join(", "))),
        (named, _) => named,
    };
    if all.contains(&name) {
        Ok(name.to_owned())
    } else {
        Err(Error::NoContainer(meta::cut(name, names::LABEL_MAX).to_owned(), all.join(", ")))
    }
}

/// The CPU and memory that the changes set.
fn amounts(changes: &JobChanges) -> impl Iterator<Item = (&'static str, Quantity)> {
    let stated = [("memory", &changes.memory), ("cpu", &changes.cpu)];
    stated.into_iter().filter_map(|(name, text)| Some((name, Quantity::parse(text).ok()?)))
}

/// Changes one container, and what depends on it. Returns the entries for `status.changes`. `has_sizes`: the Job has `memoryRetry`.
fn change_template(
    template: &mut PodTemplateSpec,
    changes: &JobChanges,
    failures: &[JobFailure],
    has_sizes: bool,
) -> Result<Vec<String>, Error> {
    let name = select(template, changes, failures)?;
    let (has_defaults, mut columns) =
        (defaults::are_enabled(template.metadata.as_ref()), parameters::columns(template));
    let pod = template.spec.get_or_insert_default();
    let prefix = if containers(pod).count() > 1 { format!("{name}/") } else { String::new() };
    let mut all = pod.containers.iter_mut().chain(&mut pod.init_containers);
    let container = all.find(|container| container.name == name).expect("it was selected from these");
    if container.env_upload.is_empty() {
        columns.clear();
    }
    if let Some(column) = columns.iter().find(|column| changes.env.contains_key(*column)) {
        let expected = "one that is not a parameter of the sweep, because every task would get the same value; \
                        to correct a row, give the retry the edited table with the --each flags";
        return Err(Error::Value { field: "--env variable", value: meta::cut(column, 64).to_owned(), expected });
    }
    let size = container.env.iter().map(|it| &it.name).find(|name| *name == defaults::COMPLETIONS);
    let mut expanded = Vec::from_iter(columns.iter().chain(size).cloned());
    expanded.extend(has_sizes.then(|| job_memory::VARIABLE.to_owned()));
    let entries = change_container(container, changes, &expanded)?;
    if has_defaults && !changes.cpu.is_empty() {
        defaults::add_threads(container, &columns);
    }
    if has_defaults && (!changes.memory.is_empty() || changes.gpus.is_some()) {
        defaults::update_shm(pod);
    }
    change_pod_resources(pod, amounts(changes));
    Ok(entries.into_iter().map(|entry| format!("{prefix}{entry}")).collect())
}

/// Returns the entries for `status.changes`.
fn change_container(
    container: &mut Container,
    changes: &JobChanges,
    expanded: &[String],
) -> Result<Vec<String>, Error> {
    let mut entries = Vec::new();
    for (name, amount) in amounts(changes) {
        set_amount(container, name, amount);
        entries.push(format!("{name}={amount}"));
    }
    if let Some(count) = changes.gpus {
        let own = container.resources.get_or_insert_default();
        let named = Some(&changes.gpu_resource).filter(|name| !name.is_empty());
        let used = own.limits.keys().find(|name| name.ends_with("/gpu"));
        let resource = named.or(used).map_or(DEFAULT_GPU, String::as_str).to_owned();
        // A missing request defaults to the limit.
        for list in [&mut own.requests, &mut own.limits] {
            list.retain(|name, _| *name != resource && !name.ends_with("/gpu"));
        }
        own.limits.extend((count > 0).then(|| (resource, Quantity::whole(count.into()).into())));
        entries.push(format!("gpus={count}"));
    }
    if !changes.image.is_empty() {
        // A policy that was the default for the old tag would, for example, never pull a new `latest`.
        if container.image_pull_policy == pull_policy(&container.image) {
            container.image_pull_policy.clear();
        }
        container.image.clone_from(&changes.image);
        entries.push(format!("image={}", changes.image));
    }
    if !changes.args.is_empty() {
        arguments::require_used(container)?;
        container.args.extend(changes.args.iter().map(|word| escape_except(word, expanded)));
        entries.push(format!("args={}", changes.args.join(" ")));
    }
    for (name, value) in &changes.env {
        let new = EnvVar { name: name.clone(), value: escape_except(value, expanded), value_from: None };
        if container.env.iter().all(|old| old.name != *name) {
            container.env.push(new.clone());
        }
        container.env.iter_mut().filter(|old| old.name == *name).for_each(|old| old.clone_from(&new));
        entries.push(format!("env.{name}"));
    }
    Ok(entries)
}

/// Sets the memory request and limit of a main container, as `job retry --memory` does.
pub(super) fn set_memory(pod: &mut PodSpec, name: &str, memory: Quantity) {
    for container in pod.containers.iter_mut().filter(|container| container.name == name) {
        set_amount(container, "memory", memory);
    }
    change_pod_resources(pod, [("memory", memory)].into_iter());
}

fn set_amount(container: &mut Container, resource: &str, amount: Quantity) {
    let own = container.resources.get_or_insert_default();
    own.requests.insert(resource.to_owned(), amount.into());
    own.limits.insert(resource.to_owned(), amount.into());
}

/// Pod-level amounts, where stated, follow those of a single container. With several, they grow as far as needed.
fn change_pod_resources(pod: &mut PodSpec, amounts: impl Iterator<Item = (&'static str, Quantity)>) {
    let Some(mut whole) = pod.resources.take() else { return };
    let (requested, is_single) = (resources::pod_requests(pod), containers(pod).count() == 1);
    for (name, amount) in amounts {
        let needed = requested.get(name).copied().filter(|_| !is_single).unwrap_or(amount);
        for stated in [&mut whole.requests, &mut whole.limits].into_iter().filter_map(|list| list.get_mut(name)) {
            if is_single || Quantity::try_from(&*stated).is_ok_and(|stated| stated < needed) {
                *stated = needed.into();
            }
        }
    }
    pod.resources = Some(whole);
}

/// As `--timeout` takes it.
pub(crate) fn duration(seconds: i64) -> String {
    let parts = [(seconds / 3_600, 'h'), (seconds / 60 % 60, 'm'), (seconds % 60, 's')];
    let parts: Vec<String> = parts.iter().filter(|(n, _)| *n > 0).map(|(n, unit)| format!("{n}{unit}")).collect();
    if parts.is_empty() { "none".to_owned() } else { parts.concat() }
}

/// The variables that a command can get as `$(NAME)`, without a shell.
pub const EXPANDED: [&str; 2] = ["JOB_COMPLETION_INDEX", "CRONJOB_SCHEDULED_TIME"];

/// Protects `text` from Kubernetes' expansion of `$(NAME)` and `$$`, except for the [`EXPANDED`] names. Other dollar signs stay
/// as they are, for readability.
pub fn escape(text: &str) -> String {
    escape_except(text, &[] as &[&str])
}

/// Like [`escape`], but `$(NAME)` is also expanded for these `names`.
pub fn escape_except(text: &str, names: &[impl AsRef<str>]) -> String {
    let mut escaped = String::with_capacity(text.len());
    for (at, character) in text.char_indices() {
        let is_reference = |name: &str| text[at..].starts_with(&format!("$({name})"));
        if character == '$'
            && !names.iter().map(AsRef::as_ref).chain(EXPANDED).any(is_reference)
            && (text[at + 1..].starts_with(['$', '(']) || text[..at].ends_with('$'))
        {
            escaped.push('$');
        }
        escaped.push(character);
    }
    escaped
}

#[cfg(test)]
mod tests;
