//! Names a CronJob after its command, plus a hash of its own line, so that editing other lines does not rename it.

use std::collections::HashMap;

use sha2::{Digest, Sha256};

use super::crontab::Entry;
use super::shell::{KEYWORDS, WRAPPERS, is_in};
use crate::workload::slug;

/// With the hash and a counter, these two stay within the 52 bytes of a CronJob's name.
pub const PREFIX_MAX: usize = 15;
const WORDS_BYTES_MAX: usize = 24;
const HASH_DIGITS: usize = 6;

/// Commands that only prepare for the main one, or close a block around it.
const PRELUDES: &str = "cd test [ [[ . source export sleep command which for case exit fi done esac";
const EXTENSIONS: [&str; 7] = [".sh", ".bash", ".py", ".pl", ".php", ".rb", ".js"];

/// The names given so far, and how often.
#[derive(Default)]
pub struct Names(HashMap<String, usize>);

impl Names {
    /// Identical entries get `-2`, `-3` and so on.
    pub fn next(&mut self, prefix: Option<&str>, entry: &Entry, command: &str) -> String {
        let identity = [&entry.schedule, entry.user.as_deref().unwrap_or_default(), entry.text.trim_end()].join("\n");
        let prefix = prefix.map(|prefix| format!("{prefix}-")).unwrap_or_default();
        let name = format!("{prefix}{}-{}", words(command), &digest(&identity)[..HASH_DIGITS]);
        let count = self.0.entry(name.clone()).and_modify(|count| *count += 1).or_insert(1);
        if *count == 1 { name } else { format!("{name}-{count}") }
    }
}

/// The hash and the counter at the end of a name. They identify the entry, whichever words precede them.
pub fn identity(name: &str) -> &str {
    let mut suffixes = name.rmatch_indices('-').map(|(at, _)| &name[at + 1..]);
    suffixes.find(|suffix| suffix.len() >= HASH_DIGITS).unwrap_or(name)
}

/// 16 hexadecimal digits.
pub fn digest(text: &str) -> String {
    format!("{:016x}", Sha256::digest(text).iter().take(8).fold(0, |sum, byte| (sum << 8) | u64::from(*byte)))
}

/// `backup-db` for `cd /srv && nice ./backup.sh --full db > /dev/null`.
fn words(command: &str) -> String {
    let steps = command.split("&&").flat_map(|step| step.split("||")).flat_map(|step| step.split(';'));
    steps.filter_map(step_words).find(|name| !name.is_empty()).unwrap_or_else(|| "cron".to_owned())
}

/// `None` for a prelude, also behind a keyword, a path or `sh -c`.
fn step_words(step: &str) -> Option<String> {
    let words = step.split(['|', '>', '<', '#']).next()?.split_whitespace();
    let files = words.filter(|word| !word.starts_with('-') && !word.contains('=') && !word.ends_with(".lock"));
    let mut telling = files
        .filter_map(|word| word.trim_matches(['"', '\'', '(', '{']).rsplit('/').find(|file| !file.is_empty()))
        .filter(|file| !file.starts_with(|c: char| c.is_ascii_digit()) && !is_in(WRAPPERS, file))
        .skip_while(|word| KEYWORDS.contains(word));
    let program = telling.next().filter(|program| !is_in(PRELUDES, program))?;
    let stems = std::iter::once(program)
        .chain(telling.next())
        .map(|file| EXTENSIONS.iter().find_map(|extension| file.strip_suffix(extension)).unwrap_or(file));
    Some(slug(&stems.collect::<Vec<_>>().join("-"), WORDS_BYTES_MAX))
}
