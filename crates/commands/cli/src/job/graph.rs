//! `raftsman job graph`: which Jobs wait for which.
//!
//! ```text
//! JOB                       STATUS     COMPLETIONS   MESSAGE
//! extract                   Complete   1/1
//! ├─ transform              Running    3/8
//! │  └─ load                Waiting    0/1           waits for transform
//! └─ audit (Finished)       Complete   1/1
//! ```
//!
//! A Job that waits for several stands under each of them. What follows it is drawn once, and `...` stands for it elsewhere.
//! Each name is drawn as its latest retry, under the attempts that its dependencies [refer to](api::upstream).

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write;

use api::dependency::{self, COMPLETE, STATE_FAILED};
use api::job_state::JobState;
use api::meta::Object;
use api::selector::LabelSelector;
use api::{lineage, retry, upstream, verdict};
use clap::{Args, ValueEnum};
use client::{Client, ListOptions};
use exit_code::Failure;
use proto::batch_v1::Job;

use super::progress::Progress;
use crate::failures::Failures;
use crate::name;
use crate::print::{self, Format, Table};
use crate::select::{self, Filter};

/// The most names that one command looks up in the history.
const LOOKUPS_MAX: usize = 200;

#[derive(Debug, Args)]
pub struct GraphArgs {
    #[command(flatten)]
    filter: Filter<Job>,
    /// Output format: `dot` is for Graphviz; `json`, `yaml` and `name` print the Jobs in the graph
    #[arg(short, long, value_enum, value_name = "FORMAT", default_value = "text")]
    output: Drawing,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum Drawing {
    Text,
    Dot,
    Json,
    Yaml,
    Name,
}

pub async fn run(GraphArgs { filter, output }: GraphArgs) -> Result<(), Failure> {
    let (session, mut failures) = (filter.connection.open()?, Failures::default());
    let mut jobs = session.client.list::<Job>(ListOptions::namespace(filter.namespace(&session))).await?.items;
    jobs.sort_by(|a, b| a.namespace().cmp(b.namespace()));
    if matches!(output, Drawing::Text | Drawing::Dot) {
        add_retired(&session.client, &filter, &mut jobs).await?;
    }
    let not_found = |name: &str| failures.check(Err::<(), _>(select::not_found::<Job>(name))).map(drop);
    let graphs = graphs(&jobs, selected(&filter, &jobs, not_found)?);
    let members = graphs.iter().flat_map(|(_, graph)| graph.jobs.values().flatten().copied());
    match output {
        _ if graphs.is_empty() && !failures.is_empty() => {}
        Drawing::Json => print::list(&members.cloned().collect::<Vec<Job>>(), Format::Json)?,
        Drawing::Yaml => print::list(&members.cloned().collect::<Vec<Job>>(), Format::Yaml)?,
        Drawing::Name => members.for_each(|job| println!("{}", name::reference::<Job>(job.name()))),
        Drawing::Dot if graphs.is_empty() => print!("{}", Graph::of(&[]).dot()),
        Drawing::Dot => graphs.iter().for_each(|(_, graph)| print!("{}", graph.dot())),
        Drawing::Text if graphs.is_empty() => eprintln!("No Jobs with dependencies found."),
        Drawing::Text if filter.spans_namespaces() => {
            let texts: Vec<_> =
                graphs.iter().map(|(name, graph)| format!("Namespace {name}:\n{}", graph.text())).collect();
            print!("{}", texts.join("\n"));
        }
        Drawing::Text => graphs.iter().for_each(|(_, graph)| print!("{}", graph.text())),
    }
    failures.finish()
}

/// One graph for each namespace, because dependencies do not cross them. `jobs` are sorted by namespace.
fn graphs<'a>(jobs: &'a [Job], selected: Option<Vec<&'a Job>>) -> Vec<(&'a str, Graph<'a>)> {
    let mut graphs: Vec<(&str, Graph)> = Vec::new();
    for jobs in jobs.chunk_by(|a, b| a.namespace() == b.namespace()) {
        let (namespace, mut graph) = (jobs[0].namespace(), Graph::of(jobs));
        if let Some(selected) = &selected {
            let latest = retry::by_name(jobs);
            let mut names = Vec::new();
            for &job in selected.iter().filter(|job| job.namespace() == namespace) {
                let name = retry::known_as(job);
                names.push(name);
                if retry::is_name_reused(job) {
                    graph.jobs.insert(Key { name: name.to_owned(), earlier: Some(job.uid().to_owned()) }, Some(job));
                } else {
                    graph.jobs.insert(Key::latest(name), latest.get(name).copied());
                }
            }
            graph.keep_connected(&names);
        }
        graphs.extend((!graph.jobs.is_empty()).then_some((namespace, graph)));
    }
    graphs
}

/// Adds the retired Jobs that the selected ones depend on, which would otherwise be drawn as missing.
async fn add_retired(client: &Client, filter: &Filter<Job>, jobs: &mut Vec<Job>) -> Result<(), Failure> {
    let mut asked = BTreeSet::new();
    loop {
        let mut missing = BTreeSet::new();
        for (namespace, graph) in graphs(jobs, selected(filter, jobs, |_| Ok(()))?) {
            let keys = graph.jobs.into_iter().filter(|(_, job)| job.is_none());
            missing.extend(keys.map(|(key, _)| (namespace.to_owned(), key.name)).filter(|key| !asked.contains(key)));
        }
        if missing.is_empty() {
            return Ok(());
        }
        for (namespace, name) in missing {
            if asked.len() == LOOKUPS_MAX {
                eprintln!("raftsman: looked up only {LOOKUPS_MAX} missing Jobs in the history; others may be retired");
                return Ok(());
            }
            // Oldest first, because a name means the last Job that has it.
            let at = jobs.partition_point(|job| job.namespace() < namespace.as_str());
            let retired = super::retired::attempts(client, &namespace, &name).await?;
            jobs.splice(at..at, retired.into_iter().rev());
            asked.insert((namespace, name));
        }
    }
}

/// The Jobs that match the names and the selector. `None`: neither was given.
fn selected<'a>(
    filter: &Filter<Job>,
    jobs: &'a [Job],
    mut not_found: impl FnMut(&str) -> Result<(), Failure>,
) -> Result<Option<Vec<&'a Job>>, Failure> {
    let text = filter.selector.as_deref().unwrap_or_default();
    let selector =
        LabelSelector::parse(text).map_err(|error| Failure::Usage(format!("invalid --selector {text:?}: {error}")))?;
    let matching = || jobs.iter().filter(|job| selector.matches(&job.meta().labels));
    if filter.names.is_empty() {
        return Ok((!selector.is_empty()).then(|| matching().collect()));
    }
    let mut selected = Vec::new();
    for name in &filter.names {
        let before = selected.len();
        let stands_in = |job: &Job| retry::known_as(job) == name && !retry::is_name_reused(job);
        selected.extend(matching().filter(|job| job.name() == name || stands_in(job)));
        if selected.len() == before {
            not_found(name)?;
        }
    }
    Ok(Some(selected))
}

/// A node of the graph.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Key {
    /// The name by which others wait for it.
    name: String,
    /// `None`: the attempt that this name means now. Otherwise the UID of an earlier one, which is empty if it is unknown.
    earlier: Option<String>,
}

impl Key {
    fn latest(name: &str) -> Key {
        Key { name: name.to_owned(), earlier: None }
    }

    /// Its ID for Graphviz.
    fn id(&self) -> String {
        self.earlier.as_ref().map_or_else(|| self.name.clone(), |uid| format!("{}@{uid}", self.name))
    }
}

/// The attempts of Jobs, and who waits for whom.
#[derive(Default)]
struct Graph<'a> {
    /// `None`: it does not exist yet, or was deleted.
    jobs: BTreeMap<Key, Option<&'a Job>>,
    /// Who waits for a Job, and on which condition.
    followers: BTreeMap<Key, Vec<(Key, String)>>,
    /// The failed Jobs, each with a follower that needed its success.
    failed_edges: BTreeSet<(Key, Key)>,
    /// Why the results of these Jobs are outdated.
    outdated: BTreeMap<Key, String>,
}

impl<'a> Graph<'a> {
    fn of(jobs: &'a [Job]) -> Graph<'a> {
        let (latest, mut attempts) = (retry::by_name(jobs), BTreeMap::<&str, Vec<&Job>>::new());
        jobs.iter().for_each(|job| attempts.entry(retry::known_as(job)).or_default().push(job));
        let mut graph = Graph::default();
        let mut pending: Vec<(Key, &Job)> = latest.iter().map(|(name, job)| (Key::latest(name), *job)).collect();
        while let Some((key, job)) = pending.pop() {
            for on in dependency::of(job) {
                let name = on.name.as_str();
                let found = upstream::resolve(job, name, attempts.get(name).into_iter().flatten().copied(), []);
                let uid = found.map(Object::uid).or(upstream::decided_by(upstream::recorded(job, name)));
                let is_earlier = latest.get(name).is_some_and(|latest| Some(latest.uid()) != uid);
                let earlier = is_earlier.then(|| uid.unwrap_or_default().to_owned());
                let parent = Key { name: on.name.clone(), earlier };
                if found.is_some_and(verdict::has_failed) && upstream::edge_state(job, &on, found) == STATE_FAILED {
                    graph.failed_edges.insert((parent.clone(), key.clone()));
                }
                if graph.jobs.insert(parent.clone(), found).is_none() && is_earlier {
                    pending.extend(found.map(|found| (parent.clone(), found)));
                }
                graph.jobs.insert(key.clone(), Some(job));
                graph.followers.entry(parent).or_default().push((key.clone(), on.condition));
            }
        }
        graph.followers.values_mut().for_each(|followers| followers.sort());
        let mut results = lineage::among_jobs(jobs.first().map_or("", Object::namespace), jobs);
        for (name, job) in latest.iter().filter(|(_, job)| JobState::of(job) == JobState::Complete) {
            let outdated = results.outdated(name, api::job_record::cron_job(job).unwrap_or_default());
            graph.outdated.extend(outdated.map(|it| (Key::latest(name), format!("outdated: {}", it.message))));
        }
        graph
    }

    /// Leaves out all Jobs but those that are connected with an attempt of one of these names, in whatever direction.
    fn keep_connected(&mut self, names: &[&str]) {
        let (ids, names): (BTreeMap<&Key, String>, BTreeSet<&str>) =
            (self.jobs.keys().map(|key| (key, key.id())).collect(), names.iter().copied().collect());
        let links = self.followers.iter().flat_map(|(parent, all)| all.iter().map(move |(key, _)| (parent, key)));
        let links: Vec<(&str, &str)> = links.map(|(parent, key)| (&*ids[parent], &*ids[key])).collect();
        let roots: Vec<&str> = ids.iter().filter(|(key, _)| names.contains(&*key.name)).map(|(_, id)| &**id).collect();
        let connected: BTreeSet<String> =
            dependency::connected(&roots, &links).into_iter().map(str::to_owned).collect();
        self.jobs.retain(|key, _| connected.contains(&key.id()));
        self.followers.retain(|key, _| connected.contains(&key.id()));
    }

    fn text(&self) -> String {
        let mut table = Table::new(&["JOB", "STATUS", "COMPLETIONS", "MESSAGE"]);
        let follows: BTreeSet<&Key> = self.followers.values().flatten().map(|(key, _)| key).collect();
        let first = self.jobs.keys().filter(|key| !follows.contains(key));
        // Job, condition, what stands before it, and before those that follow it. The last one is drawn next.
        let mut next: Vec<(&Key, &str, String, String)> =
            first.rev().map(|key| (key, COMPLETE, String::new(), String::new())).collect();
        let mut drawn = BTreeSet::new();
        while let Some((key, condition, before, indent)) = next.pop() {
            let followers = self.followers.get(key).map_or(&[][..], Vec::as_slice);
            let again = !drawn.insert(key) && !followers.is_empty();
            table.row(self.row(key, condition, &before, again));
            for (at, (follower, condition)) in followers.iter().enumerate().rev().filter(|_| !again) {
                let (branch, below) = if at + 1 == followers.len() { ("└─ ", "   ") } else { ("├─ ", "│  ") };
                next.push((follower, condition, format!("{indent}{branch}"), format!("{indent}{below}")));
            }
        }
        table.render()
    }

    fn row(&self, key: &Key, condition: &str, before: &str, again: bool) -> [String; 4] {
        let job = self.jobs.get(key).copied().flatten();
        let mut shown = format!("{before}{}", job.map_or(key.name.as_str(), |job| job.name()));
        if condition != COMPLETE {
            shown += &format!(" ({condition})");
        }
        if again {
            return [shown + " ...", String::new(), String::new(), String::new()];
        }
        match job.map(Progress::of) {
            Some(of) => {
                [shown, of.word().to_owned(), of.completions, self.outdated.get(key).cloned().unwrap_or(of.message)]
            }
            None => {
                let was_replaced = key.earlier.as_ref().is_some_and(|uid| !uid.is_empty());
                let message = if was_replaced { "deleted; the name now means another Job" } else { "" };
                [shown, "Missing".to_owned(), String::new(), message.to_owned()]
            }
        }
    }

    /// Names of Jobs have no character that means something to Graphviz.
    fn dot(&self) -> String {
        let mut text = String::from("digraph jobs {\n  rankdir=LR;\n  node [shape=box, style=rounded];\n");
        let mut line = |line: std::fmt::Arguments<'_>| {
            text.write_fmt(line).and_then(|()| text.write_char('\n')).expect("a String takes everything");
        };
        for (key, job) in &self.jobs {
            let progress = job.map(Progress::of);
            let color = match progress.as_ref().filter(|it| it.not_run.is_none()).map(|it| it.state) {
                _ if self.outdated.contains_key(key) => "orange",
                Some(JobState::Complete) => "green",
                Some(JobState::Failed | JobState::Failing) => "red",
                Some(JobState::Running | JobState::Succeeding) => "blue",
                _ => "gray",
            };
            let (shown, word) =
                (job.map_or(key.name.as_str(), |job| job.name()), progress.as_ref().map_or("Missing", Progress::word));
            line(format_args!("  \"{}\" [label=\"{shown}\\n{word}\", color={color}];", key.id()));
        }
        for (key, followers) in &self.followers {
            for (follower, condition) in followers {
                let label = if condition == COMPLETE { "" } else { condition };
                let color =
                    if self.failed_edges.contains(&(key.clone(), follower.clone())) { ", color=red" } else { "" };
                line(format_args!("  \"{}\" -> \"{}\" [label=\"{label}\"{color}];", key.id(), follower.id()));
            }
        }
        text + "}\n"
    }
}

#[cfg(test)]
mod tests {
    use proto::batch_v1::{JobDependencyStatus, JobSpec, JobStatus};
    use proto::meta_v1::ObjectMeta;

    use super::*;

    fn job(name: &str, on: &str, retry_of: &str) -> Job {
        let depends_on = if on.is_empty() { Vec::new() } else { dependency::parse(on).unwrap() };
        Job {
            metadata: Some(ObjectMeta { name: name.into(), uid: format!("{name}.1"), ..Default::default() }),
            spec: Some(JobSpec { depends_on, completions: Some(1), ..Default::default() }),
            status: Some(JobStatus { retry_of: retry_of.into(), ..Default::default() }),
        }
    }

    fn night() -> Vec<Job> {
        vec![
            job("extract", "", ""),
            job("extract-r1", "", "extract"),
            job("transform", "extract", ""),
            job("audit", "extract=Finished,transform", ""),
            job("load", "audit,rates", ""),
            job("alone", "", ""),
            job("b", "a", ""),
        ]
    }

    #[test]
    fn a_chain_is_drawn_as_a_tree() {
        let jobs = night();
        let mut graph = Graph::of(&jobs);
        graph.keep_connected(&["load"]);
        assert_eq!(
            graph.text(),
            "\
JOB                   STATUS    COMPLETIONS   MESSAGE
extract-r1            Running   0/1
├─ audit (Finished)   Running   0/1
│  └─ load            Running   0/1
└─ transform          Running   0/1
   └─ audit ...
rates                 Missing
└─ load               Running   0/1
"
        );
    }

    /// Its dependency `on` was met by the Job with this UID.
    fn decided(name: &str, on: &str, uid: &str) -> Job {
        let mut job = job(name, on, "");
        let known = JobDependencyStatus { name: on.into(), uid: uid.into(), state: "Met".into(), ..Default::default() };
        job.status.as_mut().unwrap().dependencies.push(known);
        job
    }

    fn first_column(jobs: &[Job], name: &str) -> Vec<String> {
        let mut graph = Graph::of(jobs);
        graph.keep_connected(&[name]);
        graph.text().lines().skip(1).map(|line| line.trim().split("   ").next().unwrap().to_owned()).collect()
    }

    #[test]
    fn a_decided_job_stays_under_the_attempt_that_decided_it() {
        let jobs = [
            job("source", "", ""),
            decided("a", "source", "source.1"),
            job("a-r1", "", "a"),
            decided("old", "a", "a.1"),
            job("new", "a", ""),
        ];
        assert_eq!(first_column(&jobs, "old"), ["source", "└─ a", "└─ old"]);
        assert_eq!(first_column(&jobs, "new"), ["a-r1", "└─ new"]);
        assert_eq!(first_column(&jobs, "a"), ["a-r1", "└─ new", "source", "└─ a", "└─ old"]);
        let drawn = Graph::of(&jobs).dot();
        assert!(drawn.contains("\"a@a.1\" -> \"old\"") && drawn.contains("\"a\" -> \"new\""), "{drawn}");
    }

    #[test]
    fn a_recreated_job_does_not_get_the_dependents_of_the_deleted_one() {
        let jobs = [job("a", "", ""), decided("b", "a", "a.0")];
        assert_eq!(
            Graph::of(&jobs).text(),
            "\
JOB    STATUS    COMPLETIONS   MESSAGE
a      Missing                 deleted; the name now means another Job
└─ b   Running   0/1
"
        );
    }

    #[test]
    fn a_retry_that_has_lost_its_name_is_drawn_under_its_own() {
        let mut jobs = [job("a-r1", "", "a")];
        retry::mark_name_reused(&mut jobs[0]);
        let drawn = graphs(&jobs, Some(vec![&jobs[0]]))[0].1.text();
        assert!(drawn.contains("a-r1   Running") && !drawn.contains("Missing"), "{drawn}");
    }

    #[test]
    fn graphviz_gets_nodes_and_edges() {
        let jobs = night();
        let mut graph = Graph::of(&jobs);
        graph.keep_connected(&["a"]);
        let drawn = graph.dot();
        assert!(drawn.contains("  \"a\" [label=\"a\\nMissing\", color=gray];\n"), "{drawn}");
        assert!(drawn.ends_with("  \"a\" -> \"b\" [label=\"\"];\n}\n"), "{drawn}");
        assert!(!drawn.contains("load"), "{drawn}");
    }

    #[test]
    fn both_arrows_of_a_diamond_have_failed_although_the_join_recorded_only_one() {
        let mut jobs = [job("a", "", ""), job("b", "", ""), job("join", "a,b", "")];
        for status in jobs.iter_mut().flat_map(|job| &mut job.status) {
            status.conditions.push(api::condition::job("Failed", true, "", "", chrono::Utc::now()));
        }
        let known = |(name, state): (&str, &str)| JobDependencyStatus {
            name: name.into(),
            state: state.into(),
            ..Default::default()
        };
        jobs[2].status.as_mut().unwrap().dependencies = [("a", "Failed"), ("b", "Waiting")].map(known).into();
        let drawn = Graph::of(&jobs).dot();
        assert_eq!(drawn.matches("-> \"join\" [label=\"\", color=red]").count(), 2, "{drawn}");
    }
}
