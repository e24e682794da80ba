//! The names of a Job's attempts.

use std::collections::{HashMap, HashSet};
use std::hash::{DefaultHasher, Hash, Hasher};

use proto::batch_v1::Job;

use super::known_as;
use crate::indexes::is_indexed;
use crate::meta::{self, Object};
use crate::names::LABEL_MAX;

/// Finds free names among the Jobs of a namespace.
pub(crate) struct Names<'a> {
    taken: HashSet<&'a str>,
    /// The highest number of a withdrawn attempt, by the name of the first.
    withdrawn: HashMap<&'a str, u64>,
}

impl<'a> Names<'a> {
    pub fn new(jobs: &'a [Job]) -> Names<'a> {
        let mut withdrawn = HashMap::new();
        for job in jobs.iter().filter(|job| crate::rerun::is_withdrawn(job)) {
            let highest = withdrawn.entry(known_as(job)).or_default();
            *highest = number(job).max(*highest);
        }
        Names { taken: jobs.iter().map(|job| job.name()).collect(), withdrawn }
    }

    /// The name of the attempt after `job`. Attempts of the same second are ordered by their numbers.
    pub fn next(&self, job: &Job) -> String {
        let last = number(job).max(self.withdrawn.get(known_as(job)).copied().unwrap_or_default());
        let mut names = (last + 1..).map(|number| name(job, number));
        names.find(|name| !self.taken.contains(name.as_str())).expect("there are fewer Jobs than numbers")
    }
}

/// Which retry it is; 0 for a Job that is none.
pub(super) fn number(job: &Job) -> u64 {
    number_in(job.name()).filter(|_| known_as(job) != job.name()).unwrap_or_default().into()
}

/// Whether `name` is that of an attempt before this one, given that both continue the same Job.
pub fn is_earlier_name(name: &str, job: &Job) -> bool {
    let other = number_in(name).filter(|_| name != known_as(job)).unwrap_or_default();
    u64::from(other) < number(job)
}

/// The names that the attempts just before this one can have had. Deleting an attempt frees its name.
pub fn earlier_names(job: &Job) -> impl Iterator<Item = String> {
    const NEARBY: u64 = 8;
    let numbers = number(job).saturating_sub(NEARBY).max(1)..=number(job) + NEARBY;
    numbers.map(|number| name(job, number)).chain([known_as(job).to_owned()])
}

/// The number in a name that has the form of a retry's.
pub fn number_in(name: &str) -> Option<u32> {
    name.rsplit_once("-r")?.1.parse().ok()
}

/// `extract-r1`. A name that gets too long is cut, and a hash of the whole one follows.
pub(super) fn name(job: &Job, number: u64) -> String {
    let first = known_as(job);
    let end = format!("-r{number}");
    // The names of an Indexed Job's Pods end with the index, and have the same limit.
    let completions = job.spec.as_ref().filter(|spec| is_indexed(spec)).and_then(|spec| spec.completions);
    let index = completions.map_or(0, |completions| format!("-{}", completions.saturating_sub(1)).len());
    let room = LABEL_MAX - index - end.len();
    if first.len() <= room {
        return format!("{first}{end}");
    }
    let mut hasher = DefaultHasher::new();
    first.hash(&mut hasher);
    let cut = meta::cut(first, room - 6).trim_end_matches(['-', '.']);
    format!("{}{end}", meta::generate_name(&format!("{cut}-"), hasher.finish()))
}
