//! Uploads have no mtimes, so `make` takes every uploaded target as current. This finds the targets that are not.
//!
//! It is a heuristic that reads rules and plain variables. Running `make -q` would execute the Makefile's `$(shell ...)`.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::path::{Path, PathBuf};
use std::time::Duration;

use file_tree::{Entry, Kind};

const MAKEFILES_MAX: usize = 100;
const MAKEFILE_BYTES_MAX: u64 = 1 << 20;
/// Each pattern rule is matched against every file.
const PATTERN_RULES_MAX: usize = 100;
const EXPANSIONS_MAX: usize = 64;
const LINE_BYTES_MAX: usize = 64 << 10;
/// Stands for a function call, or a variable that is not defined.
const UNKNOWN: &str = "\0";
const BUILT_IN_RULES: &str = "%.o: %.c %.cc %.cpp %.f %.f90 %.s\n%: %.c %.cc %.cpp %.f %.o\n";

/// The mtimes of files, by their paths from the Makefile's directory.
type Times<'a> = BTreeMap<&'a str, Duration>;

#[derive(Default)]
struct Findings<'a> {
    stale: BTreeSet<&'a str>,
    has_unknown_targets: bool,
}

/// Without `has_untracked`, Git tracks every file, so there probably are no build products.
pub fn warning<'a>(entries: impl Iterator<Item = &'a Entry>, has_untracked: bool) -> Option<String> {
    let files: Vec<&Entry> = entries.filter(|entry| entry.kind == Kind::File).collect();
    let is_named = |entry: &Entry, names: &[&str]| names.iter().any(|name| entry.name.ends_with(name));
    let makefiles = files.iter().filter(|entry| {
        is_named(entry, &["Makefile", "makefile", "GNUmakefile"]) || entry.name.extension().is_some_and(|it| it == "mk")
    });
    let mut is_unsure = files.iter().any(|entry| is_named(entry, &["Snakefile", "build.ninja"]));
    let mut stale = BTreeSet::<PathBuf>::new();
    for makefile in makefiles.filter(|entry| entry.size <= MAKEFILE_BYTES_MAX).take(MAKEFILES_MAX) {
        let directory = makefile.name.parent().unwrap_or(Path::new(""));
        let times = files.iter().filter_map(|it| Some((it.name.strip_prefix(directory).ok()?.to_str()?, it.mtime())));
        let bytes = std::fs::read(makefile.source()).unwrap_or_default();
        let findings = examine(text_file::decode(&bytes).lossy(), &times.collect());
        stale.extend(findings.stale.iter().map(|name| directory.join(name)));
        is_unsure |= findings.has_unknown_targets;
    }
    let what = match (stale.first(), stale.len()) {
        (Some(first), 1) => format!("{first:?}, which is older than its sources"),
        (Some(first), all) => format!("{first:?} and {} more, which are older than their sources", all - 1),
        (None, _) if is_unsure && has_untracked => "any build products that you upload".to_owned(),
        (None, _) => return None,
    };
    Some(format!(
        "uploads do not keep modification times, so make and similar tools will not rebuild {what}; skip build products \
         with --exclude, or run `make -B`"
    ))
}

fn examine<'a>(makefile: &str, times: &Times<'a>) -> Findings<'a> {
    let text = BUILT_IN_RULES.to_owned() + &makefile.replace('\r', "").replace("\\\n", " ");
    let (mut variables, mut findings, mut patterns) = (HashMap::<&str, String>::new(), Findings::default(), 0);
    let newest = times.values().max();
    for line in text.lines().filter(|line| !line.starts_with('\t')).filter_map(|line| line.split(['#', ';']).next()) {
        if let Some((left, value)) = line.split_once('=').filter(|(left, _)| !left.trim_end_matches(':').contains(':'))
        {
            let name = left.trim_end_matches([':', '?', '+']).split_whitespace().last().unwrap_or_default();
            let earlier = variables.remove(name).filter(|_| left.ends_with('+')).map(|text| text + " ");
            variables.insert(name, earlier.unwrap_or_default() + value.trim());
            continue;
        }
        let line = expand(line, &variables);
        // In a static pattern rule, the target pattern is in the middle.
        let mut parts = line.rsplit(':').filter(|part| !part.is_empty());
        let (Some(sources), Some(targets)) = (parts.next().and_then(|it| it.split('|').next()), parts.next()) else {
            continue;
        };
        let is_stale = |time: &Duration, stem: &str| {
            words(sources).any(|source| match source.contains(['\0', '*']) || source.starts_with("../") {
                true => newest > Some(time),
                false => times.get(source.replace('%', stem).as_str()) > Some(time),
            })
        };
        for target in words(targets) {
            match target.split_once('%') {
                _ if target.contains(UNKNOWN) => findings.has_unknown_targets = true,
                Some(_) if patterns == PATTERN_RULES_MAX => findings.has_unknown_targets = true,
                // Only a fallback, such as Sphinx's `%: Makefile`.
                Some(("", "")) if !sources.contains('%') => {}
                Some((start, end)) => {
                    patterns += 1;
                    findings.stale.extend(times.iter().filter_map(|(name, time)| {
                        is_stale(time, name.strip_prefix(start)?.strip_suffix(end)?).then_some(*name)
                    }));
                }
                None => {
                    findings.stale.extend(times.get_key_value(target).filter(|it| is_stale(it.1, "")).map(|it| *it.0))
                }
            }
        }
    }
    findings
}

fn words(text: &str) -> impl Iterator<Item = &str> {
    text.split_whitespace().map(|word| word.trim_start_matches("./"))
}

/// Replaces `$(NAME)` and `${NAME}`, innermost first.
fn expand(line: &str, variables: &HashMap<&str, String>) -> String {
    let mut line = line.to_owned();
    for _ in 0..EXPANSIONS_MAX {
        let Some(start) = line.rfind("$(").max(line.rfind("${")) else { return line };
        let Some(end) = line[start..].find([')', '}']).map(|length| start + length) else { break };
        let value = variables.get(&line[start + 2..end]).filter(|value| line.len() + value.len() <= LINE_BYTES_MAX);
        line.replace_range(start..=end, value.map_or(UNKNOWN, String::as_str));
    }
    line.replace('$', UNKNOWN)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_target_that_is_older_than_its_sources_is_stale() {
        // The files are listed oldest first, and `?` means unknown targets.
        for (makefile, files, expected) in [
            ("table: params\n\tcp a: b", "table params", "table"),
            ("table: params | notes", "params table notes", ""),
            (".PHONY: test\ntest: a.py\n%: Makefile", "a.py b.py Makefile", ""),
            ("OUT := out\r\n$(OUT)/%.csv: x \\\r\n in/%.txt", "in/b.txt out/a.csv out/b.csv in/a.txt", "out/a.csv"),
            ("app: $(SOURCES:.c=.o)", "app x.c", "app"),
            ("$(ALL): %.pdf: %.tex", "a.pdf a.tex", "a.pdf"),
            ("", "a a.o a.c", "a a.o"),
            ("A = $(A)\n$(A) $(shell date): x", "x", "?"),
        ] {
            let findings = examine(makefile, &files.split(' ').zip((0..).map(Duration::from_secs)).collect());
            let found = findings.stale.into_iter().chain(findings.has_unknown_targets.then_some("?"));
            assert_eq!(found.collect::<Vec<_>>().join(" "), expected, "{makefile}");
        }
    }
}
