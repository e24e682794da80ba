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

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write;

use api::dependency::{self, COMPLETE};
use api::job_state::JobState;
use api::meta::Object;
use api::retry;
use api::selector::LabelSelector;
use clap::{Args, ValueEnum};
use client::ListOptions;
use exit_code::Failure;
use proto::batch_v1::Job;

use super::progress::Progress;
use crate::failures::Failures;
use crate::name;
use crate::print::{self, Format, Table};
use crate::select::{self, Filter};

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
    let selected = selected(&filter, &jobs, &mut failures)?;
    // Dependencies do not cross namespaces.
    let mut graphs: Vec<(&str, Graph)> = Vec::new();
    for jobs in jobs.chunk_by(|a, b| a.namespace() == b.namespace()) {
        let (namespace, mut graph) = (jobs[0].namespace(), Graph::of(jobs));
        if let Some(selected) = &selected {
            let here = selected.iter().filter(|job| job.namespace() == namespace);
            let (names, latest): (Vec<&str>, _) =
                (here.map(|job| retry::known_as(job)).collect(), retry::by_name(jobs));
            graph.jobs.extend(names.iter().map(|name| ((*name).to_owned(), latest.get(name).copied())));
            graph.keep_connected(&names);
        }
        graphs.extend((!graph.jobs.is_empty()).then_some((namespace, graph)));
    }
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

/// The Jobs that match the names and the selector. `None`: neither was given.
fn selected<'a>(
    filter: &Filter<Job>,
    jobs: &'a [Job],
    failures: &mut Failures,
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
        selected.extend(matching().filter(|job| job.name() == name || retry::known_as(job) == name));
        if selected.len() == before {
            failures.check(Err::<(), _>(select::not_found::<Job>(name)))?;
        }
    }
    Ok(Some(selected))
}

/// Jobs by the names by which others wait for them, and who waits for whom.
struct Graph<'a> {
    /// `None`: there is no such Job yet.
    jobs: BTreeMap<String, Option<&'a Job>>,
    /// Who waits for a Job, and on which condition.
    followers: BTreeMap<String, Vec<(String, String)>>,
}

impl<'a> Graph<'a> {
    /// Of Jobs that were run again the latest retry counts.
    fn of(jobs: &'a [Job]) -> Graph<'a> {
        let meant = retry::by_name(jobs);
        let mut graph = Graph { jobs: BTreeMap::new(), followers: BTreeMap::new() };
        for (name, job) in &meant {
            for on in dependency::of(job) {
                graph.jobs.insert((*name).to_owned(), Some(job));
                graph.jobs.insert(on.name.clone(), meant.get(on.name.as_str()).copied());
                graph.followers.entry(on.name).or_default().push(((*name).to_owned(), on.condition));
            }
        }
        graph
    }

    /// Leaves out all Jobs but those that are connected with one of these, in whatever direction.
    fn keep_connected(&mut self, names: &[&str]) {
        let links = self.followers.iter().flat_map(|(parent, all)| all.iter().map(|(name, _)| (&**parent, &**name)));
        let links: Vec<_> = links.collect();
        let connected: BTreeSet<String> = dependency::connected(names, &links).into_iter().map(str::to_owned).collect();
        self.jobs.retain(|name, _| connected.contains(name));
        self.followers.retain(|name, _| connected.contains(name));
    }

    fn text(&self) -> String {
        let mut table = Table::new(&["JOB", "STATUS", "COMPLETIONS", "MESSAGE"]);
        let follows: BTreeSet<&str> = self.followers.values().flatten().map(|(name, _)| name.as_str()).collect();
        let first = self.jobs.keys().filter(|name| !follows.contains(name.as_str()));
        // Name, condition, what stands before it, and before those that follow it. The last one is drawn next.
        let mut next: Vec<(&str, &str, String, String)> =
            first.rev().map(|name| (name.as_str(), COMPLETE, String::new(), String::new())).collect();
        let mut drawn = BTreeSet::new();
        while let Some((name, condition, before, indent)) = next.pop() {
            let followers = self.followers.get(name).map_or(&[][..], Vec::as_slice);
            let again = !drawn.insert(name) && !followers.is_empty();
            table.row(self.row(name, condition, &before, again));
            for (at, (follower, condition)) in followers.iter().enumerate().rev().filter(|_| !again) {
                let (branch, below) = if at + 1 == followers.len() { ("└─ ", "   ") } else { ("├─ ", "│  ") };
                next.push((follower, condition, format!("{indent}{branch}"), format!("{indent}{below}")));
            }
        }
        table.render()
    }

    fn row(&self, name: &str, condition: &str, before: &str, again: bool) -> [String; 4] {
        let job = self.jobs.get(name).copied().flatten();
        let mut shown = format!("{before}{}", job.map_or(name, |job| job.name()));
        if condition != COMPLETE {
            shown += &format!(" ({condition})");
        }
        if again {
            return [shown + " ...", String::new(), String::new(), String::new()];
        }
        match job.map(Progress::of) {
            Some(of) => [shown, of.state.word().to_owned(), of.completions, of.message],
            None => [shown, "Missing".to_owned(), String::new(), String::new()],
        }
    }

    /// Names of Jobs have no character that means something to Graphviz.
    fn dot(&self) -> String {
        let mut text = String::from("digraph jobs {\n  rankdir=LR;\n  node [shape=box, style=rounded];\n");
        let mut line = |line: std::fmt::Arguments<'_>| {
            text.write_fmt(line).and_then(|()| text.write_char('\n')).expect("a String takes everything");
        };
        for (name, job) in &self.jobs {
            let state = job.map(JobState::of);
            let color = match state {
                Some(JobState::Complete) => "green",
                Some(JobState::Failed | JobState::Failing) => "red",
                Some(JobState::Running | JobState::Succeeding) => "blue",
                _ => "gray",
            };
            let (shown, word) = (job.map_or(name.as_str(), |job| job.name()), state.map_or("Missing", JobState::word));
            line(format_args!("  \"{name}\" [label=\"{shown}\\n{word}\", color={color}];"));
        }
        for (name, followers) in &self.followers {
            for (follower, condition) in followers {
                let label = if condition == COMPLETE { "" } else { condition };
                line(format_args!("  \"{name}\" -> \"{follower}\" [label=\"{label}\"];"));
            }
        }
        text + "}\n"
    }
}

#[cfg(test)]
mod tests {
    use proto::batch_v1::{JobSpec, JobStatus};
    use proto::meta_v1::ObjectMeta;

    use super::*;

    fn job(name: &str, on: &str, retry_of: &str) -> Job {
        let depends_on = if on.is_empty() { Vec::new() } else { dependency::parse(on).unwrap() };
        Job {
            metadata: Some(ObjectMeta { name: name.into(), ..Default::default() }),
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
}
