//! Finds what in a shell command works differently in a container. These are heuristics: scripts are not read.

/// Words that a command follows directly.
pub const KEYWORDS: [&str; 10] = ["if", "then", "elif", "else", "while", "until", "do", "!", "{", "time"];
/// Programs that only run their arguments.
pub const WRAPPERS: &str =
    "bash chronic env exec flock ionice nice node nohup perl php python python3 ruby sh sudo timeout";
const BUILTINS: &str = "case cd command echo eval exit export for set source test trap type ulimit umask unset";

/// Programs, and what to know about them.
const PROGRAMS: [(&str, &str); 7] = [
    (
        "at batch daemon daemonize screen setsid start-stop-daemon systemd-run tmux",
        "detaches its work, which is killed when the command exits; run it in the foreground",
    ),
    (
        "apt apt-get dnf docker hostname invoke-rc.d journalctl kill killall mount pkill podman poweroff rc-service reboot \
         service shutdown systemctl yum",
        "sees only the container, not the host; keep entries that manage the host in cron",
    ),
    ("pgrep pidof ps run-one", "sees only the processes of this run; --concurrency forbid prevents overlapping runs"),
    ("flock lockfile", "excludes other runs only if its file is on a --volume; or use --concurrency forbid"),
    ("mail mailx mutt sendmail", "cannot use the host's mail server; `raftsman webhook` sends alerts"),
    ("logger systemd-cat", "cannot reach the host's syslog; remove it, and read the output with `raftsman cron logs`"),
    ("runuser su sudo", "uses the image's accounts, not the host's; use --user"),
];

pub fn is_in(list: &str, word: &str) -> bool {
    list.split(' ').any(|known| known == word)
}

/// Whether `word` starts a command even if this machine has no such program.
pub fn is_well_known(word: &str) -> bool {
    KEYWORDS.contains(&word)
        || [WRAPPERS, BUILTINS].into_iter().chain(PROGRAMS.map(|it| it.0)).any(|it| is_in(it, word))
}

/// Warnings about programs and addresses that need the host.
pub fn host_dependencies(command: &str) -> Vec<String> {
    let mut warnings = Vec::new();
    for step in command.split([';', '&', '|', '(', '`']) {
        let words = step.split_whitespace().map(|word| word.trim_matches(['"', '\'', ')']));
        let is_option = |word: &str| word.starts_with(|c: char| c == '-' || c.is_ascii_digit()) || word.contains('=');
        // A wrapper may have operands, such as a lock file or a user, before its command.
        let mut is_wrapped = false;
        for program in words.filter(|word| !is_option(word)).filter_map(|word| word.rsplit('/').next()) {
            let known = PROGRAMS.iter().find(|(programs, _)| is_in(programs, program));
            warnings.extend(known.map(|(_, effect)| format!("{program} {effect}")));
            let may_be_operand = std::mem::replace(&mut is_wrapped, is_in("flock sudo", program));
            if !KEYWORDS.contains(&program) && !is_in(WRAPPERS, program) && !may_be_operand {
                break;
            }
        }
    }
    warnings.dedup();
    warnings.extend(loopback(command));
    warnings
}

pub fn loopback(text: &str) -> Option<String> {
    let address = ["localhost", "127.0.0.1", "[::1]"].into_iter().find(|address| text.contains(address))?;
    Some(format!("{address} is the Pod itself if it has its own network; use the host's name or address"))
}

/// Whether `shell` would start a part of the command in the background.
pub fn has_background(command: &str, shell: &str) -> bool {
    // A POSIX shell reads `a &> b` as `a & > b`.
    let redirects_both = shell.ends_with("bash") || shell.ends_with("zsh");
    let runs_quoted_text =
        command.split_whitespace().any(|word| word == "eval" || crate::workload::mistakes::is_script_flag(word));
    let (mut characters, mut quote, mut previous) = (command.chars().peekable(), None, ' ');
    while let Some(character) = characters.next() {
        match (character, quote) {
            ('\\', None | Some('"')) => drop(characters.next()),
            ('\'' | '"', None) => quote = Some(character),
            _ if quote == Some(character) => quote = None,
            ('#', None) if previous.is_whitespace() => break,
            ('&', _) if !"&<>|".contains(previous) => {
                let next = characters.peek().copied().unwrap_or(' ');
                let is_text = quote.is_some() && (!runs_quoted_text || next.is_alphanumeric());
                if !(is_text || next == '&' || (next == '>' && redirects_both)) {
                    return true;
                }
            }
            _ => {}
        }
        previous = character;
    }
    false
}

/// The words of a command that look like files, except those that every container has.
pub fn paths(text: &str) -> impl Iterator<Item = &str> {
    const STARTS: [&str; 6] = ["/", "~/", "./", "../", "$HOME/", "${HOME}/"];
    const EVERYWHERE: [&str; 6] =
        ["/dev/null", "/dev/std", "/dev/termination-log", "/proc/", "/bin/sh", "/usr/bin/env"];
    let words = text.split(|c: char| c.is_whitespace() || "\"'`;|&<>()=,".contains(c));
    words.filter(|word| {
        *word != "/"
            && STARTS.iter().any(|start| word.starts_with(start))
            && !EVERYWHERE.iter().any(|it| word.starts_with(it))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_control_operator_starts_a_background_process() {
        for command in [
            "a &",
            "a >f 2>&1& # x",
            "(a &)",
            "a & b",
            "a &>f",
            "sh -c 'a &'",
            "bash -xc 'a &'",
            "curl h?a&b",
            "a '#' &",
        ] {
            assert!(has_background(command, "/bin/sh"), "{command}");
        }
        for command in ["a && b", "a 2>&1 <&-", "a |& b", "a &>f", r"a \&", "a 'b & c'", "wget -c 'h?a&b'", "a # &"] {
            assert!(!has_background(command, "/bin/bash"), "{command}");
        }
    }

    #[test]
    fn a_program_is_recognized_only_where_a_command_starts() {
        let found = |command| -> Vec<String> {
            host_dependencies(command).iter().map(|warning| warning.split(' ').next().unwrap().to_owned()).collect()
        };
        assert_eq!(
            found("if ! pgrep a; then A=1 nice -n 5 /bin/screen -dm a|logger; fi"),
            ["pgrep", "screen", "logger"]
        );
        assert_eq!(found("flock -n /l sudo -u app tmux new -d at"), ["flock", "sudo", "tmux"]);
        assert_eq!(found("echo mail at http://localhost/service"), ["localhost"]);
    }
}
