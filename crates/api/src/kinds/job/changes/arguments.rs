//! Whether appended arguments reach a container's command. If they were ignored, `-- --dry-run` would start the real thing.

use proto::core_v1::Container;

use super::Error;

/// Programs that take a script after `-c`, and pass it further arguments from `$0` on.
const SHELLS: [&str; 7] = ["sh", "bash", "dash", "ash", "ksh", "mksh", "zsh"];
/// Other programs that take inline code, with the letters of the options for that.
const INTERPRETERS: [(&str, &str); 15] = [
    ("csh", "c"),
    ("tcsh", "c"),
    ("fish", "c"),
    ("pwsh", "cC"),
    ("su", "c"),
    ("runuser", "c"),
    ("flock", "c"),
    ("script", "c"),
    ("python", "c"),
    ("perl", "eE"),
    ("ruby", "e"),
    ("node", "ep"),
    ("php", "r"),
    ("lua", "e"),
    ("Rscript", "e"),
];

/// Without its directory and version.
fn program_name(program: &str) -> &str {
    program.rsplit('/').next().unwrap_or(program).trim_end_matches(|c: char| c.is_ascii_digit() || c == '.')
}

/// Whether this word of a command names a POSIX shell, such as `/bin/bash`.
pub fn is_shell(program: &str) -> bool {
    SHELLS.contains(&program_name(program))
}

pub(super) fn require_used(container: &Container) -> Result<(), Error> {
    let mut words: Vec<&str> = container.command.iter().chain(&container.args).map(String::as_str).collect();
    match words.first() {
        None => return Err(Error::DefaultCommand(container.name.clone())),
        // The image's entrypoint is probably a shell.
        Some(&"-c") if container.command.is_empty() => words.insert(0, "sh"),
        Some(_) => {}
    }
    let ignoring = (0..words.len()).find_map(|at| ignoring_script(words[at], &words[at + 1..]));
    ignoring.map_or(Ok(()), |script| Err(Error::InlineScript(container.name.clone(), script)))
}

/// The program and its option, if it runs inline code that does not visibly read its arguments.
fn ignoring_script(program: &str, rest: &[&str]) -> Option<String> {
    let (name, is_shell) = (program_name(program), is_shell(program));
    let letters = if is_shell { "c" } else { INTERPRETERS.iter().find(|(known, _)| *known == name)?.1 };
    let takes_code = |word: &&str| match word.strip_prefix("--") {
        Some(long) => ["command", "eval"].contains(&long.split('=').next().unwrap_or_default()),
        None => word.starts_with('-') && word.contains(|letter| letters.contains(letter)),
    };
    // The options after the name of a script file are that script's.
    let is_file = |word: &&str| !word.starts_with('-') && word.contains('.') && !["su", "flock"].contains(&name);
    let option = rest.iter().take_while(|word| !is_file(word)).position(takes_code)?;
    let mut operands = rest[option + 1..].iter().skip_while(|word| word.starts_with(['-', '+']));
    let script = operands.next().copied().unwrap_or_default();
    let reads_them = if is_shell {
        ["$@", "${@", "$*", "${*"].iter().any(|all| script.contains(all)) && operands.next().is_some()
    } else {
        script.to_lowercase().contains("argv")
    };
    (!reads_them).then(|| format!("{name} {}", crate::meta::cut(rest[option], 16)))
}
