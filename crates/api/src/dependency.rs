//! Which Jobs must have ended before another starts.
//!
//! ```text
//! spec.dependsOn: [{name: extract}, {name: transform, condition: Finished}]      the field
//! raftsman.io/depends-on: "extract,transform=Finished"                           the same as an annotation
//!
//! spec.dependsOn: [{cronJob: extract}]                                           the latest run of a CronJob up to this one's time
//! raftsman.io/depends-on: "cronjob/extract"
//! ```
//!
//! The annotation is for clients that drop fields which they don't know; it counts only where the field is empty. Jobs that wait for
//! each other would wait for ever. So a cycle is refused, and the error names it: `load -> extract -> load`.

use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, BTreeSet, HashMap};

use proto::batch_v1::{CronJob, Job, JobDependency, JobDependencyStatus, JobSpec};
use proto::meta_v1::ObjectMeta;

use crate::field::{Error, Errors, Path};
use crate::indexes::is_indexed;
use crate::job_state::JobState;
use crate::meta::Object;
use crate::names;

/// The annotation that stands for `spec.dependsOn`.
pub const ANNOTATION: &str = "raftsman.io/depends-on";
/// The condition that tells whether a Job still waits. Its message says for what.
pub const CONDITION: &str = "raftsman.io/DependenciesMet";
/// What that message begins with while it waits.
pub const WAITING_FOR: &str = "Waiting for ";
/// In that message, what precedes each note on Jobs that do not exist or have ended otherwise than required.
pub const NOTE: &str = "; ";
/// The condition of a Job that runs without outputs of its dependencies, because they were not kept. It is never True.
pub const OUTPUTS_CONDITION: &str = "raftsman.io/OutputsComplete";
/// The finalizer of a Job that others wait for, until they have recorded how it ended.
pub const FINALIZER: &str = "raftsman.io/dependents";
/// Before the name of a CronJob in the annotation.
const CRON_JOB: &str = "cronjob/";
/// The most dependencies that one Job may have.
pub const MAX_DEPENDENCIES: usize = 1000;

/// Holds when the other Job is Complete (the default).
pub const COMPLETE: &str = "Complete";
/// Holds when the other Job [has failed](crate::verdict::has_failed).
pub const FAILED: &str = "Failed";
/// Holds when the other Job has ended, either way.
pub const FINISHED: &str = "Finished";
/// Holds index by index, between two Indexed Jobs.
pub const INDEX_COMPLETE: &str = "IndexComplete";

const CONDITIONS: [&str; 4] = [COMPLETE, FAILED, FINISHED, INDEX_COMPLETE];

/// `status.dependencies[].state`: not decided yet.
pub const STATE_WAITING: &str = "Waiting";
/// With [`INDEX_COMPLETE`]: some indexes may start, and the other Job has not ended.
pub const STATE_PARTIAL: &str = "Partial";
/// The condition held; it stays so, whatever becomes of the other Job.
pub const STATE_MET: &str = "Met";
/// The condition can no longer hold.
pub const STATE_FAILED: &str = "Failed";

/// Whether it is recorded how the other Job ended: nothing more is asked of that.
pub fn is_settled(dependency: &JobDependencyStatus) -> bool {
    [STATE_MET, STATE_FAILED].contains(&dependency.state.as_str())
}

/// How another Job stands to a condition on it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Verdict {
    /// It is absent, being deleted unfinished or still running.
    Waiting,
    /// It holds.
    Met,
    /// It ended the other way.
    Failed,
}

/// The dependencies of a Job, defaults filled in: those of the field, or where it is empty those of the annotation.
/// What the annotation misspells is left out here; [`validate`] refuses it at creation.
pub fn of(job: &Job) -> Vec<JobDependency> {
    asked(job.spec.as_ref(), job.metadata.as_ref())
}

fn asked(spec: Option<&JobSpec>, metadata: Option<&ObjectMeta>) -> Vec<JobDependency> {
    let field = spec.map_or(&[][..], |spec| &spec.depends_on);
    let mut dependencies = match metadata.and_then(|metadata| metadata.annotations.get(ANNOTATION)) {
        Some(text) if field.is_empty() => parse(text).unwrap_or_default(),
        _ => field.to_vec(),
    };
    dependencies.iter_mut().for_each(default);
    dependencies
}

/// The names of the Jobs whose end is still to be recorded, each once.
pub fn awaited(job: &Job) -> Vec<String> {
    let mut names: BTreeSet<String> = of(job).into_iter().map(|dependency| dependency.name).collect();
    for known in job.status.iter().flat_map(|status| &status.dependencies).filter(|known| is_settled(known)) {
        names.remove(&known.name);
    }
    names.into_iter().collect()
}

/// Fills in the name of the run where a dependency names only a CronJob. `latest` answers a CronJob's latest run. A name that was filled
/// in before stays: `old` is the Job before this change.
pub fn name_runs(job: &mut Job, old: Option<&Job>, latest: impl Fn(&str) -> String) {
    let mut dependencies = of(job);
    let unnamed = dependencies.iter_mut().filter(|on| on.name.is_empty() && !on.cron_job.is_empty());
    let mut unnamed = unnamed.take(MAX_DEPENDENCIES).peekable();
    if unnamed.peek().is_none() {
        return;
    }
    let named = old.map(of).unwrap_or_default().into_iter().map(|on| (on.cron_job, on.name));
    let mut runs: BTreeMap<String, String> = named.collect();
    for on in unnamed {
        on.name.clone_from(runs.entry(on.cron_job.clone()).or_insert_with_key(|cron_job| latest(cron_job)));
    }
    job.spec.get_or_insert_default().depends_on = dependencies;
}

/// The CronJobs for whose runs the runs of this one wait.
pub fn cron_jobs(cron_job: &CronJob) -> Vec<String> {
    let names = of_template(cron_job).into_iter().map(|on| on.cron_job);
    names.filter(|name| !name.is_empty()).collect::<BTreeSet<_>>().into_iter().collect()
}

/// The dependencies that a CronJob gives its runs.
pub fn of_template(cron_job: &CronJob) -> Vec<JobDependency> {
    let template = cron_job.spec.as_ref().and_then(|spec| spec.job_template.as_ref());
    template.map_or_else(Vec::new, |template| asked(template.spec.as_ref(), template.metadata.as_ref()))
}

/// Whether a failure of the other Job keeps the dependent one from running.
pub fn needs_success(on: &JobDependency) -> bool {
    [COMPLETE, INDEX_COMPLETE].contains(&on.condition.as_str())
}

/// Whether the dependent Job runs also, or only, after a failure of the other.
pub fn is_handler(on: &JobDependency) -> bool {
    [FAILED, FINISHED].contains(&on.condition.as_str())
}

/// The name under which Pods get the outputs of a dependency. Each run of a CronJob has another name, so the CronJob's counts.
pub fn output_name(on: &JobDependency) -> &str {
    if on.cron_job.is_empty() { &on.name } else { &on.cron_job }
}

/// The environment variable that holds the outputs of a dependency.
pub fn output_variable(on: &JobDependency) -> String {
    format!("OUTPUT_{}", output_name(on).to_ascii_uppercase().replace(['-', '.'], "_"))
}

/// The prefix of the Pod annotations that hold the outputs of dependencies.
pub const OUTPUT_ANNOTATION: &str = "output.raftsman.io/";

/// Whether the Pod template names the variable or the annotation that holds the outputs of a dependency.
pub fn uses_outputs(spec: &JobSpec, on: &JobDependency) -> bool {
    let Some(template) = &spec.template else { return false };
    let text = proto::json::to_string(template);
    let mentions = |name: &str, goes_on: fn(char) -> bool| {
        text.match_indices(name).any(|(at, _)| !text[at + name.len()..].starts_with(goes_on))
    };
    mentions(&output_variable(on), |next| next.is_ascii_alphanumeric() || next == '_')
        || mentions(&format!("{OUTPUT_ANNOTATION}{}'", output_name(on)), |_| false)
}

/// Fills in what a dependency leaves out: condition `Complete`, whenFailed `Fail`.
pub fn default(dependency: &mut JobDependency) {
    for (field, value) in [(&mut dependency.condition, COMPLETE), (&mut dependency.when_failed, "Fail")] {
        if field.is_empty() {
            *field = value.to_string();
        }
    }
}

/// Reads the annotation: names, each with an optional `=Condition`, separated by commas.
///
/// # Errors
/// What is wrong with it, as one line.
pub fn parse(text: &str) -> Result<Vec<JobDependency>, String> {
    let mut dependencies = Vec::new();
    for part in text.split(',').map(str::trim) {
        if part.is_empty() {
            return Err("must be a list such as \"extract,transform=Finished\"".to_string());
        }
        let (name, condition) = part.split_once('=').unwrap_or((part, COMPLETE));
        let (name, condition) = (name.trim(), condition.trim());
        let cron_job = name.strip_prefix(CRON_JOB).unwrap_or_default();
        if !CONDITIONS.contains(&condition) {
            return Err(format!(
                "condition {} of {} must be one of {}",
                crate::field::quote(condition),
                crate::field::quote(name),
                CONDITIONS.join(", ")
            ));
        }
        dependencies.push(JobDependency {
            name: if cron_job.is_empty() { name.to_string() } else { String::new() },
            cron_job: cron_job.to_string(),
            condition: condition.to_string(),
            when_failed: "Fail".to_string(),
            files: None,
        });
    }
    Ok(dependencies)
}

/// What a Job depends on, in the annotation's form.
pub fn text(job: &Job) -> String {
    let one = |on: JobDependency| match on.condition.as_str() {
        COMPLETE => on.name,
        condition => format!("{}={condition}", on.name),
    };
    of(job).into_iter().map(one).collect::<Vec<_>>().join(",")
}

/// What is wrong with a Job's dependencies, field and annotation, taken alone; see [`cycle`] for the rest.
pub fn validate(job: &Job) -> Errors {
    let mut errors = Vec::new();
    let field = job.spec.as_ref().map_or(&[][..], |spec| &spec.depends_on);
    let spec = Path::new("spec");
    let target = Dependent { name: job.name(), is_indexed: job.spec.as_ref().is_some_and(is_indexed) };
    validate_list(field, &spec.child("dependsOn"), target, &mut errors);
    if let Some(text) = job.annotation(ANNOTATION) {
        let annotations = Path::new("metadata.annotations");
        let at = annotations.key(ANNOTATION);
        match parse(text) {
            Ok(parsed) if field.is_empty() => validate_list(&parsed, &at, target, &mut errors),
            Ok(parsed) => {
                let name = |on: &JobDependency| {
                    if on.cron_job.is_empty() { on.name.clone() } else { format!("{CRON_JOB}{}", on.cron_job) }
                };
                let names = |list: &[JobDependency]| list.iter().map(name).collect::<BTreeSet<_>>();
                if names(&parsed) != names(field) {
                    errors.push(Error::invalid(
                        &at,
                        text,
                        "must name the same Jobs as spec.dependsOn when both are set",
                    ));
                }
            }
            Err(problem) => errors.push(Error::invalid(&at, text, &problem)),
        }
    }
    errors
}

/// What is wrong with the dependencies of a CronJob's template.
pub fn validate_template(spec: &JobSpec, at: &Path<'_>) -> Errors {
    let mut errors = Vec::new();
    validate_list(&spec.depends_on, at, Dependent { name: "", is_indexed: is_indexed(spec) }, &mut errors);
    errors
}

/// The Job that waits.
#[derive(Clone, Copy)]
struct Dependent<'a> {
    /// Empty: not known yet.
    name: &'a str,
    is_indexed: bool,
}

fn validate_list(dependencies: &[JobDependency], at: &Path<'_>, job: Dependent<'_>, errors: &mut Errors) {
    if dependencies.len() > MAX_DEPENDENCIES {
        errors.push(Error::too_many(at, dependencies.len(), MAX_DEPENDENCIES));
    }
    let mut seen = BTreeSet::new();
    for (i, dependency) in dependencies.iter().enumerate() {
        let at = at.index(i);
        // In a template the run has no name yet.
        let (target, field) = match (dependency.name.as_str(), dependency.cron_job.as_str()) {
            ("", cron_job) if !cron_job.is_empty() => (cron_job, "cronJob"),
            (name, _) => (name, "name"),
        };
        let field = at.child(field);
        if target.is_empty() {
            errors.push(Error::required(&field, "must specify `name` or `cronJob`"));
        } else if target == dependency.name && target == job.name {
            errors.push(Error::invalid(&field, target, "a Job must not depend on itself"));
        } else if !seen.insert((target, dependency.name.is_empty())) {
            errors.push(Error::duplicate(&field, target));
        } else {
            errors.extend(names::dns_subdomain(target).iter().map(|problem| Error::invalid(&field, target, problem)));
        }
        if job.name.is_empty() && !dependency.name.is_empty() && !dependency.cron_job.is_empty() {
            errors.push(Error::forbidden(&at.child("cronJob"), "may not be specified when `name` is set"));
        }
        if !dependency.condition.is_empty() && !CONDITIONS.contains(&dependency.condition.as_str()) {
            errors.push(Error::not_supported(&at.child("condition"), &dependency.condition, &CONDITIONS));
        }
        if dependency.condition == INDEX_COMPLETE && !job.is_indexed {
            let detail = "requires indexed completion mode";
            errors.push(Error::invalid(&at.child("condition"), INDEX_COMPLETE, detail));
        }
        if !["", "Fail", "Wait"].contains(&dependency.when_failed.as_str()) {
            errors.push(Error::not_supported(&at.child("whenFailed"), &dependency.when_failed, &["Fail", "Wait"]));
        }
    }
}

/// The cycle that `name` would close by depending on `on`: names from `name` back to itself, or `None`. `depends_on` tells for
/// what each other Job of the namespace still waits: nothing if it has ended. It is asked once for each Job on the way.
pub fn cycle(name: &str, on: &[String], depends_on: impl Fn(&str) -> Vec<String>) -> Option<Vec<String>> {
    // Depth first from what `name` would wait for; `came_from` gives the way back.
    let mut came_from: BTreeMap<String, String> = BTreeMap::new();
    let mut stack: Vec<String> = Vec::new();
    let mut at = name.to_string();
    let mut next = on.to_vec();
    loop {
        for step in next.into_iter().rev() {
            if let Entry::Vacant(new) = came_from.entry(step.clone()) {
                new.insert(at.clone());
                stack.push(step);
            }
        }
        at = stack.pop()?;
        if at == name {
            break;
        }
        next = depends_on(&at);
    }
    let mut path = vec![at];
    loop {
        let before = came_from[path.last()?].clone();
        path.push(before);
        if path.last()? == name {
            path.reverse();
            return Some(path);
        }
    }
}

/// The error for a cycle.
pub fn cycle_error(at: &Path<'_>, cycle: &[String]) -> Error {
    Error::invalid(at, crate::field::Omitted, &format!("the dependencies form a cycle: {}", cycle.join(" -> ")))
}

/// How the Job `other` (`None`: absent) stands to a condition on it. The Job controller decides on `IndexComplete` index by index;
/// taken as a whole it is `Complete`.
pub fn judge(condition: &str, other: Option<&Job>) -> Verdict {
    let ended = other.map(JobState::of).filter(|state| state.is_finished());
    let Some(ended) = ended else { return Verdict::Waiting };
    let holds = match condition {
        FINISHED => !other.is_some_and(crate::rerun::is_withdrawn),
        FAILED => other.is_some_and(crate::verdict::has_failed),
        _ => ended == JobState::Complete,
    };
    if holds { Verdict::Met } else { Verdict::Failed }
}

/// `roots`, and all names that `links` connect to one of them in either direction.
pub fn connected<'a>(roots: &[&'a str], links: &[(&'a str, &'a str)]) -> BTreeSet<&'a str> {
    let mut neighbours: HashMap<&str, Vec<&str>> = HashMap::new();
    for &(from, to) in links {
        neighbours.entry(from).or_default().push(to);
        neighbours.entry(to).or_default().push(from);
    }
    let (mut connected, mut pending) = (BTreeSet::from_iter(roots.iter().copied()), roots.to_vec());
    while let Some(name) = pending.pop() {
        pending.extend(neighbours.get(name).into_iter().flatten().copied().filter(|&other| connected.insert(other)));
    }
    connected
}

#[cfg(test)]
mod tests {
    use proto::batch_v1::{JobSpec, JobStatus};
    use proto::meta_v1::ObjectMeta;

    use super::*;

    fn job(name: &str, on: &[(&str, &str, &str)], annotation: Option<&str>) -> Job {
        let dependency = |(name, condition, when_failed): &(&str, &str, &str)| JobDependency {
            name: name.to_string(),
            condition: condition.to_string(),
            when_failed: when_failed.to_string(),
            ..Default::default()
        };
        let annotations = annotation.iter().map(|text| (ANNOTATION.to_string(), text.to_string())).collect();
        Job {
            metadata: Some(ObjectMeta { name: name.into(), annotations, ..Default::default() }),
            spec: Some(JobSpec { depends_on: on.iter().map(dependency).collect(), ..Default::default() }),
            ..Default::default()
        }
    }

    #[test]
    fn field_and_annotation_say_the_same() {
        let by_field = of(&job("load", &[("extract", "", ""), ("transform", "Finished", "")], None));
        let by_annotation = of(&job("load", &[], Some("extract, transform=Finished")));
        assert_eq!(by_field, by_annotation);
        assert_eq!(by_field[0].condition, "Complete");
        assert_eq!(by_field[0].when_failed, "Fail");
    }

    #[test]
    fn a_run_of_a_cron_job_gets_its_name_once() {
        let mut load = job("load", &[], Some("cronjob/extract=Finished, other"));
        name_runs(&mut load, None, |cron_job| format!("{cron_job}-1"));
        let on = |job: &Job| of(job).into_iter().map(|on| (on.name, on.cron_job, on.condition)).collect::<Vec<_>>();
        let run = ("extract-1".into(), "extract".into(), "Finished".into());
        assert_eq!(on(&load), [run, ("other".into(), String::new(), "Complete".into())]);
        assert!(validate(&load).is_empty(), "field and annotation say the same");
        let mut again = job("load", &[], Some("cronjob/extract=Finished, other"));
        name_runs(&mut again, Some(&load), |_| unreachable!("it is named already"));
        assert_eq!(on(&again), on(&load));
    }

    #[test]
    fn wrong_dependencies_are_named() {
        let lines = |job: &Job| validate(job).iter().map(ToString::to_string).collect::<Vec<_>>();
        assert!(lines(&job("a", &[("b", "Failed", "Wait")], None)).is_empty());
        assert_eq!(
            lines(&job("a", &[("b", "Done", "Maybe"), ("b", "", ""), ("a", "", ""), ("", "", "")], None)),
            [
                r#"spec.dependsOn[0].condition: Unsupported value: "Done": supported values: "Complete", "Failed", "Finished", "IndexComplete""#,
                r#"spec.dependsOn[0].whenFailed: Unsupported value: "Maybe": supported values: "Fail", "Wait""#,
                r#"spec.dependsOn[1].name: Duplicate value: "b""#,
                r#"spec.dependsOn[2].name: Invalid value: "a": a Job must not depend on itself"#,
                "spec.dependsOn[3].name: Required value: must specify `name` or `cronJob`",
            ]
        );
        assert_eq!(
            lines(&job("a", &[], Some("b=Done"))),
            [
                r#"metadata.annotations[raftsman.io/depends-on]: Invalid value: "b=Done": condition "Done" of "b" must be one of Complete, Failed, Finished, IndexComplete"#
            ]
        );
        assert_eq!(lines(&job("a", &[("b", "", "")], Some("c"))).len(), 1);
    }

    /// The cycle that `name` closes by `on`, where each pair of `edges` waits for its second.
    fn closed(name: &str, on: &[&str], edges: &[(&str, &str)]) -> Option<String> {
        let on: Vec<String> = on.iter().map(|name| name.to_string()).collect();
        let after = |name: &str| -> Vec<String> {
            edges.iter().filter(|edge| edge.0 == name).map(|edge| edge.1.to_string()).collect()
        };
        cycle(name, &on, after).map(|cycle| cycle.join(" "))
    }

    #[test]
    fn a_cycle_is_named_in_its_order() {
        let edges = [("load", "transform"), ("transform", "other"), ("transform", "extract")];
        assert_eq!(closed("extract", &["load"], &edges).as_deref(), Some("extract load transform extract"));
        assert_eq!(closed("extract", &["other"], &edges), None);
        assert_eq!(closed("a", &["a"], &[]).as_deref(), Some("a a"));
        assert_eq!(
            cycle_error(&Path::new("spec.dependsOn"), &["a".into(), "b".into(), "a".into()]).to_string(),
            "spec.dependsOn: Invalid value: the dependencies form a cycle: a -> b -> a"
        );
    }

    #[test]
    fn a_cycle_among_others_is_not_ours() {
        assert_eq!(closed("a", &["b"], &[("b", "c"), ("c", "b")]), None);
    }

    #[test]
    fn the_end_of_the_other_job_decides() {
        let ended = |kind: &str| {
            let at = crate::time::parse_rfc3339("2026-01-01T00:00:00Z").expect("a time");
            let status =
                JobStatus { conditions: vec![crate::condition::job(kind, true, "", "", at)], ..Default::default() };
            Job { status: Some(status), ..Default::default() }
        };
        let (complete, failed, running) = (ended("Complete"), ended("Failed"), ended("Suspended"));
        for (condition, on_complete, on_failed) in [
            ("Complete", Verdict::Met, Verdict::Failed),
            ("Failed", Verdict::Failed, Verdict::Met),
            ("Finished", Verdict::Met, Verdict::Met),
        ] {
            assert_eq!(judge(condition, Some(&complete)), on_complete, "{condition}");
            assert_eq!(judge(condition, Some(&failed)), on_failed, "{condition}");
            assert_eq!(judge(condition, Some(&running)), Verdict::Waiting, "{condition}");
            assert_eq!(judge(condition, None), Verdict::Waiting, "{condition}");
        }
    }
}
