//! Names a CronJob after its command, plus a hash of its own line, so that editing other lines does not rename it.

use std::collections::HashMap;

use sha2::{Digest, Sha256};

use super::crontab::Entry;
use crate::workload::slug;

/// With the hash and a counter, these two stay within the 52 bytes of a CronJob's name.
pub const PREFIX_MAX: usize = 15;
const WORDS_BYTES_MAX: usize = 24;

/// Commands that only prepare for the one that follows.
const PRELUDES: [&str; 9] = ["cd", "test", "[", "[[", ".", "source", "export", "sleep", "command"];
/// Programs that only run their arguments.
const WRAPPERS: &str =
    "bash chronic env exec flock ionice nice node nohup perl php python python3 ruby sh sudo timeout";
const EXTENSIONS: [&str; 7] = [".sh", ".bash", ".py", ".pl", ".php", ".rb", ".js"];

/// The names given so far, and how often.
#[derive(Default)]
pub struct Names(HashMap<String, usize>);

impl Names {
    /// Identical entries get `-2`, `-3` and so on.
    pub fn next(&mut self, prefix: Option<&str>, entry: &Entry, command: &str) -> String {
        let identity = [&entry.schedule, entry.user.as_deref().unwrap_or_default(), entry.text.trim_end()].join("\n");
        let prefix = prefix.map(|prefix| format!("{prefix}-")).unwrap_or_default();
        let name = format!("{prefix}{}-{}", words(command), &digest(&identity)[..6]);
        let count = self.0.entry(name.clone()).and_modify(|count| *count += 1).or_insert(1);
        if *count == 1 { name } else { format!("{name}-{count}") }
    }
}

/// 16 hexadecimal digits.
pub fn digest(text: &str) -> String {
    format!("{:016x}", Sha256::digest(text).iter().take(8).fold(0, |sum, byte| (sum << 8) | u64::from(*byte)))
}

/// `backup-db` for `cd /srv && nice ./backup.sh --full db > /dev/null`.
fn words(command: &str) -> String {
    let steps = command.split("&&").flat_map(|step| step.split("||")).flat_map(|step| step.split(';'));
    let steps = steps.map(|step| step.trim_start_matches([' ', '\t', '{', '(']));
    let main = steps.filter(|step| step.split_whitespace().next().is_some_and(|first| !PRELUDES.contains(&first)));
    let mut named = main.map(|step| {
        let words = step.split(['|', '>', '<', '#']).next().unwrap_or_default().split_whitespace();
        let files = words.filter(|word| !word.starts_with('-') && !word.contains('=') && !word.ends_with(".lock"));
        let telling = files
            .filter_map(|word| word.trim_matches(['"', '\'']).rsplit('/').find(|file| !file.is_empty()))
            .filter(|file| {
                !file.starts_with(|c: char| c.is_ascii_digit()) && !WRAPPERS.split(' ').any(|it| it == *file)
            })
            .map(|file| EXTENSIONS.iter().find_map(|extension| file.strip_suffix(extension)).unwrap_or(file));
        slug(&telling.take(2).collect::<Vec<_>>().join("-"), WORDS_BYTES_MAX)
    });
    named.find(|name| !name.is_empty()).unwrap_or_else(|| "cron".to_owned())
}
