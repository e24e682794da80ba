//! `spec.memoryRetry`: after an OOM kill a task runs again with twice the memory, up to a maximum.
//!
//! The template never changes. `status.memorySizes` lists the tasks that have outgrown it, and each new Pod is resized from that.

use std::iter;

use proto::batch_v1::{JobMemorySize, JobSpec, JobStatus};
use proto::core_v1::{Container, EnvVar, EnvVarSource, PodSpec, ResourceFieldSelector};

use super::changes;
use crate::field::{Error, Errors, Path};
use crate::indexes::Indexes;
use crate::quantity::Quantity;

/// The variable with the container's current memory limit.
pub const VARIABLE: &str = "JOB_MEMORY_MIB";
/// How often a task grows at most. The last step is the maximum itself.
const STEPS_MAX: usize = 10;
/// Bounds the lists of indexes in the status.
const COMPLETIONS_MAX: i32 = 100_000;
/// Entries of `status.memorySizes`. Only edits of the spec lead to more than [`STEPS_MAX`].
const SIZES_MAX: usize = 64;

/// A valid `spec.memoryRetry`, with what follows from the template.
#[derive(Clone, Copy, Debug)]
pub struct Policy<'a> {
    /// The container that grows.
    pub container: &'a str,
    /// Its memory limit in the template.
    pub base: Quantity,
    /// The most that it gets.
    pub max: Quantity,
}

/// Tasks whose next Pods have the same memory.
#[derive(Clone, Debug, PartialEq)]
pub struct Group {
    /// The container's limit.
    pub memory: Quantity,
    /// Index 0 stands for all Pods of a Job without indexes.
    pub indexes: Indexes,
}

impl<'a> Policy<'a> {
    /// `None` if the Job has no such policy.
    pub fn of(spec: &'a JobSpec) -> Option<Policy<'a>> {
        let retry = spec.memory_retry.as_ref()?;
        let container = select(spec.template.as_ref()?.spec.as_ref()?, &retry.container)?;
        let base = memory_limit(container)?;
        let max = Quantity::try_from(retry.max.as_ref()?).ok()?;
        Some(Policy { container: &container.name, base, max: max.max(base) })
    }

    /// The sizes through which a task can pass, from `base` to `max`.
    fn steps(self) -> impl Iterator<Item = Quantity> {
        let doubled = iter::successors(Some(self.base), |size| Some(size.times(2)));
        doubled.take(STEPS_MAX).take_while(move |size| *size < self.max).chain([self.max])
    }

    /// The size for a task that was killed at a limit of so many bytes. `None` at the maximum.
    pub fn after(self, killed_at: i64) -> Option<Quantity> {
        self.steps().find(|size| size.value() > killed_at)
    }

    /// The size from which a task has grown to `size`.
    pub fn before(self, size: Quantity) -> Quantity {
        self.steps().take_while(|step| *step < size).last().unwrap_or(self.base)
    }

    /// Divides the `indexes` by their size, smallest first.
    pub fn groups(self, status: &JobStatus, indexes: &Indexes) -> Vec<Group> {
        let memory_of = |size: &JobMemorySize| memory(size).clamp(self.base, self.max);
        let common = status.memory_sizes.iter().filter(|size| size.all).map(memory_of).max().unwrap_or(self.base);
        let mut groups: Vec<Group> = Vec::new();
        let mut rest = indexes.clone();
        for size in status.memory_sizes.iter().rev().filter(|size| memory_of(size) > common) {
            let listed = Indexes::known(&size.indexes, i32::MAX).common(&rest);
            rest = rest.common(&listed.missing(i32::MAX));
            match groups.last_mut().filter(|last| last.memory == memory_of(size)) {
                Some(last) => last.indexes = last.indexes.union(&listed),
                None => groups.push(Group { memory: memory_of(size), indexes: listed }),
            }
        }
        groups.push(Group { memory: common, indexes: rest });
        groups.retain(|group| !group.indexes.is_empty());
        groups.reverse();
        groups
    }

    /// Gives the spec of a new Pod this size. At the first size, a request below the limit stays.
    pub fn resize(self, pod: &mut PodSpec, memory: Quantity) {
        if memory > self.base {
            changes::set_memory(pod, self.container, memory);
        }
    }

    /// Sets [`VARIABLE`], unless the user has. It comes first, because `$(NAME)` in a value expands only earlier variables.
    pub fn add_variable(self, pod: &mut PodSpec) {
        let Some(container) = pod.containers.iter_mut().find(|container| container.name == self.container) else {
            return;
        };
        if container.env.iter().all(|variable| variable.name != VARIABLE) {
            let divisor = Some(Quantity::bytes(1 << 20).into());
            let limit = ResourceFieldSelector { resource: "limits.memory".into(), divisor, ..Default::default() };
            let value_from = Some(EnvVarSource { resource_field_ref: Some(limit), ..Default::default() });
            container.env.insert(0, EnvVar { name: VARIABLE.into(), value_from, ..Default::default() });
        }
    }
}

/// The named container, or else the only one.
fn select<'a>(pod: &'a PodSpec, name: &str) -> Option<&'a Container> {
    match &pod.containers[..] {
        [only] if name.is_empty() => Some(only),
        all => all.iter().find(|container| container.name == name),
    }
}

fn memory_limit(container: &Container) -> Option<Quantity> {
    let limit = Quantity::try_from(container.resources.as_ref()?.limits.get("memory")?).ok()?;
    (limit.signum() > 0).then_some(limit)
}

/// The amount of an entry of `status.memorySizes`.
pub fn memory(size: &JobMemorySize) -> Quantity {
    size.memory.as_ref().and_then(|memory| Quantity::try_from(memory).ok()).unwrap_or(Quantity::ZERO)
}

/// Raises tasks to at least `to`: these `indexes`, or with `None` all new Pods. Repeating it changes nothing.
pub fn raise(sizes: &mut Vec<JobMemorySize>, indexes: Option<&Indexes>, to: Quantity) {
    if sizes.iter().any(|size| size.all && memory(size) >= to) {
        return;
    }
    let mut entry = JobMemorySize { memory: Some(to.into()), ..JobMemorySize::default() };
    if let Some(indexes) = indexes {
        let mut raised = indexes.clone();
        for size in sizes.iter_mut().filter(|size| !size.all) {
            let listed = Indexes::known(&size.indexes, i32::MAX);
            if memory(size) > to {
                raised = raised.common(&listed.missing(i32::MAX));
            } else if memory(size) == to {
                raised = raised.union(&listed);
                list(size, &Indexes::default());
            } else {
                list(size, &listed.common(&indexes.missing(i32::MAX)));
            }
        }
        list(&mut entry, &raised);
    } else {
        entry.all = true;
        sizes.retain(|size| memory(size) > to);
    }
    sizes.push(entry);
    sizes.retain(|size| size.all || size.tasks > 0);
    sizes.sort_by_key(memory);
    // The tasks of a dropped entry start small again.
    sizes.drain(..sizes.len().saturating_sub(SIZES_MAX));
}

fn list(size: &mut JobMemorySize, indexes: &Indexes) {
    size.indexes = indexes.to_string();
    size.tasks = i32::try_from(indexes.len()).unwrap_or(i32::MAX);
}

/// The sizes with which a retry starts: those of the tasks that have not succeeded.
pub(super) fn inherited(status: &JobStatus) -> Vec<JobMemorySize> {
    let unfinished = Indexes::known(&status.completed_indexes, i32::MAX).missing(i32::MAX);
    let mut sizes = status.memory_sizes.clone();
    for size in &mut sizes {
        list(size, &Indexes::known(&size.indexes, i32::MAX).common(&unfinished));
    }
    sizes.retain(|size| size.all || size.tasks > 0);
    sizes
}

/// `at` is the path of the Job's spec.
pub(super) fn validate(spec: &JobSpec, at: &Path<'_>, errors: &mut Errors) {
    let Some(retry) = &spec.memory_retry else { return };
    let Some(pod) = spec.template.as_ref().and_then(|template| template.spec.as_ref()) else { return };
    let at = at.child("memoryRetry");
    if pod.restart_policy != "Never" {
        let detail = "requires restartPolicy Never in the Pod template, because only a new Pod can have more memory";
        errors.push(Error::forbidden(&at, detail));
    }
    if spec.completions > Some(COMPLETIONS_MAX) && crate::indexes::is_indexed(spec) {
        errors.push(Error::forbidden(&at, &format!("cannot be used with more than {COMPLETIONS_MAX} indexes")));
    }
    let Some(container) = select(pod, &retry.container) else {
        let names = Vec::from_iter(pod.containers.iter().map(|container| container.name.as_str()));
        return errors.push(Error::not_supported(&at.child("container"), &retry.container, &names));
    };
    let Some(limit) = memory_limit(container) else {
        let detail = format!("requires a memory limit (--memory) in container {}, to start from", container.name);
        return errors.push(Error::forbidden(&at, &detail));
    };
    match &retry.max {
        None => errors.push(Error::required(&at.child("max"), "")),
        Some(max) if Quantity::try_from(max).is_ok_and(|max| max >= limit) => {}
        Some(max) => {
            let detail = format!("must be at least the memory limit of container {} ({limit})", container.name);
            errors.push(Error::invalid(&at.child("max"), &max.string, &detail));
        }
    }
}

pub(super) fn validate_status(status: &JobStatus, errors: &mut Errors) {
    let count = status.memory_sizes.len();
    errors.extend((count > SIZES_MAX).then(|| Error::too_many(&Path::new("status.memorySizes"), count, SIZES_MAX)));
}

#[cfg(test)]
#[path = "memory_tests.rs"]
mod tests;
