//! Reads a crontab as Debian's cron, cronie and BusyBox do.
//!
//! ```text
//! NAME = "value"                                       applies to the entries below it, without expansion
//! [-] MIN HOUR DAY MONTH WEEKDAY [USER] [-n] COMMAND[%INPUT]
//! [-] @MACRO                     [USER] [-n] COMMAND[%INPUT]
//! ```

use super::schedule;

pub const FILE_BYTES_MAX: usize = 1 << 20;
/// Of one line, and of all variables together. The kernel allows twice as much in one argument.
const LINE_BYTES_MAX: usize = 64 << 10;
const ENTRIES_MAX: usize = 1_000;
const BLANKS: [char; 2] = [' ', '\t'];

/// An implementation of cron.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub enum Dialect {
    /// Debian, Ubuntu: two backslashes in a command become one; no CRON_TZ or RANDOM_DELAY
    Debian,
    /// Fedora, RHEL, SUSE, Arch: two backslashes stay two
    Cronie,
    /// Alpine: % is an ordinary character, and runs do not overlap; no CRON_TZ or RANDOM_DELAY
    Busybox,
}

/// A line that is neither blank nor a comment.
#[derive(Debug, PartialEq, Eq)]
pub enum Line {
    Variable { name: String, value: String },
    Entry(Entry),
    Reboot,
}

#[derive(Debug, PartialEq, Eq)]
pub struct Entry {
    /// The time fields or the macro as written, with single spaces.
    pub times: String,
    /// In the syntax of a CronJob.
    pub schedule: String,
    pub user: Option<String>,
    /// The command and its input as written.
    pub text: String,
}

#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum FileError {
    #[error("the file is larger than 1 MiB")]
    TooLarge,
    #[error("the file has more than {ENTRIES_MAX} entries; split it")]
    TooManyEntries,
    #[error("the variables are larger than 64 KiB in total")]
    TooManyVariables,
    #[error(transparent)]
    Encoding(#[from] text_file::Error),
}

#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum LineError {
    #[error(transparent)]
    Encoding(text_file::Problem),
    #[error("the line is longer than 64 KiB")]
    TooLong,
    #[error("a quoted value must end with its closing quote; a comment cannot follow it")]
    Quote,
    #[error("expected NAME=VALUE, or five time fields and a command")]
    Fields,
    #[error(transparent)]
    Schedule(#[from] schedule::Error),
    #[error("the command is missing")]
    NoCommand,
    #[error("the command starts with {0:?}; cron has five time fields, without seconds or years")]
    SixthField(char),
    #[error("{0:?} is not a user name; if the file has no user column, pass --system=false")]
    User(String),
    #[error("the command option {0} is not supported")]
    Option(String),
}

/// A line's number and content.
pub type Numbered = (usize, Result<Line, LineError>);

/// `has_users`: the file is a system crontab.
pub fn read(bytes: &[u8], has_users: bool) -> Result<Vec<Numbered>, FileError> {
    if bytes.len() > FILE_BYTES_MAX {
        return Err(FileError::TooLarge);
    }
    let decoded = text_file::decode(bytes);
    let file = decoded.reject_nul()?;
    let line_end = if file.contains('\n') { '\n' } else { '\r' };
    let (mut lines, mut entries, mut variable_bytes) = (Vec::new(), 0, 0);
    for (number, text) in (1..).zip(file.split(line_end)) {
        // A comment may be in any encoding.
        let text = text.trim_ascii_start();
        if text.is_empty() || text.starts_with('#') {
            continue;
        }
        let line = match decoded.problem_in(text) {
            Some(problem) => Err(LineError::Encoding(problem)),
            None => parse(text, has_users),
        };
        match line {
            Ok(Line::Variable { .. }) => variable_bytes += text.len(),
            _ => entries += 1,
        }
        if entries > ENTRIES_MAX {
            return Err(FileError::TooManyEntries);
        }
        if variable_bytes > LINE_BYTES_MAX {
            return Err(FileError::TooManyVariables);
        }
        lines.push((number, line));
    }
    Ok(lines)
}

fn parse(text: &str, has_users: bool) -> Result<Line, LineError> {
    if text.len() > LINE_BYTES_MAX {
        return Err(LineError::TooLong);
    }
    let text = text.trim_end_matches('\r');
    if let Some((name, value)) = text.split_once('=')
        && let Some(name) = variable_name(name)
    {
        return Ok(Line::Variable { name: name.to_owned(), value: variable_value(value)?.to_owned() });
    }
    // cronie does not log an entry that starts with a dash.
    entry(text.strip_prefix('-').unwrap_or(text), has_users)
}

/// `None` if what precedes the first `=` is the start of an entry.
fn variable_name(text: &str) -> Option<&str> {
    let text = text.trim_end_matches(BLANKS);
    unquoted(text).or(Some(text).filter(|name| !name.contains(BLANKS))).filter(|name| !name.is_empty())
}

fn variable_value(text: &str) -> Result<&str, LineError> {
    let text = text.trim_matches(BLANKS);
    if text.starts_with(['"', '\'']) { unquoted(text).ok_or(LineError::Quote) } else { Ok(text) }
}

/// The content of matching quotes. There is no way to escape a quote.
fn unquoted(text: &str) -> Option<&str> {
    ['"', '\'']
        .into_iter()
        .find_map(|quote| text.strip_prefix(quote)?.strip_suffix(quote).filter(|inner| !inner.contains(quote)))
}

fn entry(mut rest: &str, has_users: bool) -> Result<Line, LineError> {
    let first = next_word(&mut rest);
    let (times, schedule) = match first {
        "@reboot" => return Ok(Line::Reboot),
        _ if first.starts_with('@') => (first.to_owned(), schedule::of_macro(first)?),
        _ => {
            let fields =
                [first, next_word(&mut rest), next_word(&mut rest), next_word(&mut rest), next_word(&mut rest)];
            if fields.contains(&"") {
                return Err(LineError::Fields);
            }
            (fields.join(" "), schedule::of_fields(fields)?)
        }
    };
    if let Some(first @ ('*' | '?')) = rest.chars().next() {
        return Err(LineError::SixthField(first));
    }
    let user = has_users.then(|| next_word(&mut rest).to_owned());
    if let Some(user) =
        user.as_ref().filter(|user| !user.chars().all(|c| c.is_ascii_alphanumeric() || "._-@$".contains(c)))
    {
        return Err(LineError::User(user.clone()));
    }
    // cronie's -n only decides when mail is sent.
    if rest.starts_with('-') {
        match next_word(&mut rest) {
            "-n" => {}
            option => return Err(LineError::Option(option.to_owned())),
        }
    }
    if rest.is_empty() {
        return Err(LineError::NoCommand);
    }
    Ok(Line::Entry(Entry { times, schedule, user, text: rest.to_owned() }))
}

/// Takes a word and the blanks after it.
fn next_word<'a>(rest: &mut &'a str) -> &'a str {
    let (word, after) = rest.split_once(BLANKS).unwrap_or((rest, ""));
    *rest = after.trim_start_matches(BLANKS);
    word
}

impl Entry {
    /// What cron passes to `SHELL -c`, and what it writes to the shell's stdin. The first unescaped `%` separates them.
    pub fn command_and_input(&self, dialect: Dialect) -> (String, String) {
        if dialect == Dialect::Busybox {
            return (self.text.split('#').next().unwrap_or_default().trim_end().to_owned(), String::new());
        }
        let (mut command, mut characters) = (String::new(), self.text.chars());
        while let Some(character) = characters.next() {
            match character {
                '%' => break,
                '\\' => match characters.next() {
                    Some('%') => command.push('%'),
                    Some('\\') if dialect == Dialect::Debian => command.push('\\'),
                    other => command.extend(['\\'].into_iter().chain(other)),
                },
                other => command.push(other),
            }
        }
        (command, input(characters.as_str()))
    }
}

/// In the input a backslash escapes only `%`, even if it follows another backslash.
fn input(text: &str) -> String {
    let pieces: Vec<String> = text.split("\\%").map(|piece| piece.replace('%', "\n")).collect();
    let mut input = pieces.join("%");
    // Cron ends the last line with a newline, unless that line has only backslashes.
    if input.trim_end_matches('\\').ends_with(|last| last != '\n') {
        input.push('\n');
    }
    input
}
