//! Commands that messages suggest.
//!
//! A command is built with the namespace of its object, and appears in text between backticks. Only a client knows through
//! which kubeconfig and context its user asked, so it adds those with [`Scope::apply`].

use std::borrow::Cow;
use std::fmt;

/// The `raftsman` commands that act on one namespace. Servers up to 0.3.0 suggested some of them without it.
const NAMESPACED: [&str; 5] = ["job", "cron", "files", "volume", "queue"];

/// A command line. It is displayed in backticks.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Command(String);

impl Command {
    /// A command about one object, such as `raftsman job why NAME -n NAMESPACE`. An empty name is left out.
    pub fn on(words: &'static str, name: &str, namespace: &str) -> Command {
        let command = Command::new(words);
        if name.is_empty() { command } else { command.arg(name) }.flag("-n", namespace)
    }

    /// A command about a whole namespace.
    pub fn within(words: &'static str, namespace: &str) -> Command {
        Command::on(words, "", namespace)
    }

    /// Runs the times of a CronJob from `first` to `last`.
    pub fn backfill(cron_job: &str, namespace: &str, first: &str, last: &str) -> Command {
        Command::on("raftsman cron backfill", cron_job, namespace).flag("--from", first).flag("--to", last)
    }

    /// A command that has no namespace, or gets the user's from [`Scope::apply`].
    pub fn new(words: &'static str) -> Command {
        Command(words.to_owned())
    }

    /// Adds one argument, quoted if a shell needs that.
    #[must_use]
    pub fn arg(self, value: impl fmt::Display) -> Command {
        self.words(&quote(&value.to_string()))
    }

    #[must_use]
    pub fn flag(self, name: &'static str, value: impl fmt::Display) -> Command {
        self.words(name).arg(value)
    }

    /// Adds the flag if it has a value.
    #[must_use]
    pub fn option(self, name: &'static str, value: Option<impl fmt::Display>) -> Command {
        value.into_iter().fold(self, |command, value| command.flag(name, value))
    }

    /// Adds shell syntax as it is.
    #[must_use]
    pub fn words(self, words: &str) -> Command {
        if words.is_empty() { self } else { Command(format!("{} {words}", self.0)) }
    }

    /// Whether `text` suggests a command that begins like this one.
    pub fn is_in(&self, text: &str) -> bool {
        text.contains(&format!("`{} ", self.0))
    }

    /// Without the backticks.
    pub fn line(&self) -> &str {
        &self.0
    }
}

impl fmt::Display for Command {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "`{}`", self.0)
    }
}

/// One word for a POSIX shell.
pub fn quote(word: &str) -> Cow<'_, str> {
    let is_plain = |c: char| c.is_alphanumeric() || "-_./:=,@%+".contains(c);
    if !word.is_empty() && word.chars().all(is_plain) {
        return Cow::Borrowed(word);
    }
    Cow::Owned(format!("'{}'", word.replace('\'', r"'\''")))
}

/// The flags with which a user has chosen a cluster and a namespace.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Scope {
    pub kubeconfig: Option<String>,
    pub context: Option<String>,
    pub namespace: Option<String>,
}

impl Scope {
    /// Makes every command that `text` suggests act where the user asked. `connects` gets the arguments of a `raftsman`
    /// command, and tells whether it takes these flags.
    pub fn apply<'a>(&self, text: &'a str, connects: &dyn Fn(&[&str]) -> bool) -> Cow<'a, str> {
        if *self == Scope::default() || !text.contains('`') {
            return Cow::Borrowed(text);
        }
        // A message may quote text with an odd number of backticks, so every part is a candidate.
        let mut parts: Vec<String> = text.split('`').map(str::to_owned).collect();
        let last = parts.len() - 1;
        for part in &mut parts[1..last] {
            *part = part.split(" | ").map(|command| self.render(command, connects)).collect::<Vec<_>>().join(" | ");
        }
        Cow::Owned(parts.join("`"))
    }

    /// One command of a pipeline. The flags go before `--`, after which arguments belong to the container.
    fn render(&self, command: &str, connects: &dyn Fn(&[&str]) -> bool) -> String {
        let (own, rest) = command.split_at(command.find(" -- ").unwrap_or(command.len()));
        let words: Vec<&str> = own.split(' ').collect();
        let has =
            |flags: &[&str]| words.iter().any(|word| word.split('=').next().is_some_and(|it| flags.contains(&it)));
        let is_namespaced = match words[..] {
            _ if has(&["--help"]) => return command.to_owned(),
            ["raftsman", noun, ..] if connects(&words[1..]) => NAMESPACED.contains(&noun),
            ["kubectl", _, ..] | ["xargs", "kubectl", ..] => false,
            _ => return command.to_owned(),
        };
        let lacks_namespace = is_namespaced && !has(&["-n", "--namespace", "-A", "--all-namespaces"]);
        let scoped = Command(own.to_owned())
            .option("-n", self.namespace.as_ref().filter(|_| lacks_namespace))
            .option("--context", self.context.as_ref().filter(|_| !has(&["--context"])))
            .option("--kubeconfig", self.kubeconfig.as_ref().filter(|_| !has(&["--kubeconfig", "--data-dir"])));
        scoped.0 + rest
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn scoped(text: &str) -> String {
        let [kubeconfig, context, namespace] = ["/my files/config", "prod", "staging"].map(|it| Some(it.to_owned()));
        let scoped = Scope { kubeconfig, context, namespace }.apply(text, &|words| words[0] != "dev");
        scoped.replace("--context prod --kubeconfig '/my files/config'", "CLUSTER")
    }

    #[test]
    fn a_command_has_its_namespace_and_quotes_what_a_shell_would_expand() {
        let command =
            Command::on("raftsman job retry", "a", "team").option("--uid", Some("u")).flag("--env", "A=$(it's)");
        assert_eq!(command.to_string(), r"`raftsman job retry a -n team --uid u --env 'A=$(it'\''s)'`");
        assert_eq!(Command::within("kubectl get pvc", "team").line(), "kubectl get pvc -n team");
    }

    #[test]
    fn every_suggested_command_acts_where_the_user_asked() {
        for (text, expected) in [
            ("run `raftsman job delete a`, then wait", "run `raftsman job delete a -n staging CLUSTER`, then wait"),
            (
                "`raftsman job why a -n b` or `raftsman status`",
                "`raftsman job why a -n b CLUSTER` or `raftsman status CLUSTER`",
            ),
            ("`raftsman job list -A`", "`raftsman job list -A CLUSTER`"),
            ("`raftsman job run -- echo -n`", "`raftsman job run -n staging CLUSTER -- echo -n`"),
            ("`kubectl get pods | xargs kubectl delete`", "`kubectl get pods CLUSTER | xargs kubectl delete CLUSTER`"),
            ("a ` in a log; see `kubectl get pv`", "a ` in a log; see `kubectl get pv CLUSTER`"),
        ] {
            assert_eq!(scoped(text), expected);
            let once = Scope { context: Some("prod".into()), ..Scope::default() };
            let first = once.apply(text, &|_| true);
            assert_eq!(once.apply(&first, &|_| true), first);
        }
    }

    #[test]
    fn other_text_is_unchanged() {
        for text in [
            "raftsman job list",
            "`raftsman dev`",
            "`raftsman job run --help`",
            "`ls`",
            "`kubectl`",
            "``",
            "a `raftsman job",
        ] {
            assert_eq!(scoped(text), text);
        }
    }
}
