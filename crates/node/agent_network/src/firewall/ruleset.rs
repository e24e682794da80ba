//! The content of the table, and the `nft` script that installs it in one transaction.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Display;

/// The name of the table, which is in the family `inet`.
pub(super) const TABLE: &str = "raftsman";

/// Sets, maps and chains. Their text is made of addresses, numbers, link names and our own names, never of a user's strings.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Ruleset {
    /// Definitions by name.
    sets: BTreeMap<String, String>,
    /// The sets that packets fill. They keep their elements when the ruleset is replaced.
    dynamic_sets: BTreeSet<String>,
    chains: BTreeMap<String, String>,
}

/// The names of the sets, maps and chains that the kernel's table has.
#[derive(Debug, Default)]
pub(super) struct Installed {
    pub sets: Vec<String>,
    pub chains: Vec<String>,
}

impl Ruleset {
    /// Adds a set. `declaration` gives its type and flags.
    pub fn set(&mut self, name: &str, declaration: &str, elements: impl IntoIterator<Item = impl Display>) {
        self.collection("set", name, declaration, elements);
    }

    pub fn map(&mut self, name: &str, declaration: &str, elements: impl IntoIterator<Item = impl Display>) {
        self.collection("map", name, declaration, elements);
    }

    fn collection(
        &mut self,
        kind: &str,
        name: &str,
        declaration: &str,
        elements: impl IntoIterator<Item = impl Display>,
    ) {
        let elements = list(elements);
        let elements = if elements.is_empty() { elements } else { format!("    elements = {{ {elements} }}\n") };
        self.sets.insert(name.to_owned(), format!("  {kind} {name} {{\n    {declaration}\n{elements}  }}\n"));
    }

    /// Adds a set that rules fill. Its name must change with its declaration.
    pub fn dynamic_set(&mut self, name: &str, declaration: &str) {
        self.set(name, declaration, [0; 0]);
        self.dynamic_sets.insert(name.to_owned());
    }

    /// Adds a chain, with one rule for each line.
    pub fn chain(&mut self, name: &str, lines: impl IntoIterator<Item = impl Display>) {
        let body: String = lines.into_iter().map(|line| format!("    {line}\n")).collect();
        self.chains.insert(name.to_owned(), format!("  chain {name} {{\n{body}  }}\n"));
    }

    /// The script that replaces the content of the installed table, or without `installed` the table itself.
    ///
    /// The former is better: hooks stay registered, so no packet slips between an old and a new chain, and clients keep their
    /// session affinity.
    pub fn script(&self, installed: Option<&Installed>) -> String {
        let mut script = format!("add table inet {TABLE}\n");
        if let Some(Installed { sets, chains }) = installed {
            script += &format!("flush table inet {TABLE}\n");
            let sets = sets.iter().filter(|name| !self.dynamic_sets.contains(*name));
            script.extend(sets.map(|name| format!("delete set inet {TABLE} {name}\n")));
            let chains = chains.iter().filter(|name| !self.chains.contains_key(*name));
            script.extend(chains.map(|name| format!("delete chain inet {TABLE} {name}\n")));
        } else {
            script += &format!("delete table inet {TABLE}\n");
        }
        script += &format!("table inet {TABLE} {{\n");
        script.extend(self.sets.values().chain(self.chains.values()).map(String::as_str));
        script + "}\n"
    }
}

/// The items with commas between them.
pub(super) fn list(items: impl IntoIterator<Item = impl Display>) -> String {
    items.into_iter().map(|item| item.to_string()).collect::<Vec<_>>().join(", ")
}

/// Whether a name from the kernel can be written in an `nft` command as it is.
pub(super) fn is_identifier(name: &str) -> bool {
    name.starts_with(|first: char| first.is_ascii_alphabetic())
        && name.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"_-.".contains(&byte))
}
