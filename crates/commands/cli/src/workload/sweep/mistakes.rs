//! Warnings about references that will not be replaced with a parameter's value.

use std::collections::BTreeSet;

use super::problem::excerpt;
use super::{RESERVED, Sweep, is_built_in, is_name};
use crate::workload::mistakes::inline_script;

#[derive(Clone, Copy)]
pub enum Syntax {
    /// `$(NAME)`
    Kubernetes,
    /// `$NAME` or `${NAME}`
    Shell,
}

pub fn references(text: &str) -> impl Iterator<Item = (&str, Syntax)> {
    let all = text.split('$').skip(1).filter_map(|after| match after.strip_prefix('(') {
        Some(inner) => Some((inner.split_once(')')?.0, Syntax::Kubernetes)),
        None => {
            let mut words = after.trim_start_matches('{').split(|c: char| !c.is_ascii_alphanumeric() && c != '_');
            Some((words.next()?, Syntax::Shell))
        }
    });
    all.filter(|(name, _)| is_name(name))
}

/// Whether Raftsman can set this variable.
fn is_provided(name: &str) -> bool {
    is_built_in(name) || name == api::job_memory::VARIABLE
}

/// A variable that the command reads, although neither it nor the Job seems to set it.
pub fn undefined<'a>(command: &'a [String], defined: &[String]) -> Option<&'a str> {
    let names = || command.iter().flat_map(|word| references(word));
    let words = || command.iter().flat_map(|word| word.split(|c: char| !c.is_ascii_alphanumeric() && c != '_'));
    let script = inline_script(command.iter().map(String::as_str)).unwrap_or_default();
    let is_local = |name: &str| {
        let mut assignments = script.split([' ', '\n', ';', '(']).filter_map(|word| word.split_once('='));
        let is_bound = |(before, word): (&str, &str)| word == name && ["for", "read", "r"].contains(&before);
        assignments.any(|(it, _)| it == name) || words().zip(words().skip(1)).any(is_bound)
    };
    // In a script, `$(date)` is a command.
    let variables = names().filter(|(_, syntax)| matches!(syntax, Syntax::Shell) || script.is_empty());
    let is_set = |name: &str| defined.iter().any(|it| it == name) || RESERVED.contains(&name) || is_provided(name);
    variables.map(|(name, _)| name).find(|name| !is_set(name) && !is_local(name))
}

/// `variables`: the values of the container's `env`.
pub fn find(sweep: &Sweep, command: &[String], variables: &[&str]) -> BTreeSet<String> {
    let script = inline_script(command.iter().map(String::as_str));
    let (columns, mut warnings) = (sweep.columns(), BTreeSet::new());
    for word in command.iter().map(String::as_str).chain(variables.iter().copied()) {
        let is_script = Some(word) == script;
        for (name, syntax) in references(word).filter(|(name, _)| !is_provided(name)) {
            let is_column = columns.iter().any(|column| column == name);
            let is_miscased = !is_column && columns.iter().any(|column| column.eq_ignore_ascii_case(name));
            // Such as `$(date)`.
            let is_command = is_script && !name.contains(char::is_uppercase) && !is_miscased;
            let is_code = |value: &str| value.contains(|c: char| !c.is_alphanumeric() && !"+-_.,/:=@%".contains(c));
            warnings.insert(match syntax {
                Syntax::Shell if is_column && !is_script => {
                    format!("only a shell expands ${name}; without one, write '$({name})'")
                }
                Syntax::Shell if is_miscased && !RESERVED.contains(&name) && !word.contains(&format!("{name}=")) => {
                    format!("${name} is not a parameter; names are case-sensitive: {}", excerpt(&columns.join(", ")))
                }
                Syntax::Kubernetes if !is_column && !is_command => {
                    format!("$({name}) is not replaced, because the parameters are {}", excerpt(&columns.join(", ")))
                }
                Syntax::Kubernetes if is_script && sweep.values(name).any(is_code) => {
                    format!("the shell will interpret special characters in $({name}); in a script, write \"${name}\"")
                }
                _ => continue,
            });
        }
    }
    warnings
}
