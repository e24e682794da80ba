//! `--secret`. The Job names the Secret, and only its node reads the values.

use api::names;

#[derive(Clone, Debug, PartialEq)]
pub struct SecretUse {
    pub name: String,
    pub target: Target,
}

#[derive(Clone, Debug, PartialEq)]
pub enum Target {
    /// A variable for each key.
    Variables,
    Variable {
        name: String,
        key: String,
    },
    /// A file for each key.
    Directory(String),
}

#[derive(Debug, thiserror::Error)]
#[error(
    "expected NAME, NAME:/DIRECTORY or VARIABLE=NAME/KEY, where NAME is a Secret and not the value itself; create the \
     Secret from a manifest with `raftsman job submit`"
)]
pub struct Invalid;

pub fn parse(text: &str) -> Result<SecretUse, Invalid> {
    let (name, target) = if let Some((name, path)) = text.split_once(":/") {
        // As in --volume. A Secret is always read-only.
        let path = Some(path.strip_suffix(":ro").unwrap_or(path)).filter(|path| !path.contains(':')).ok_or(Invalid)?;
        (name, Target::Directory(format!("/{path}")))
    } else if let Some((variable, source)) = text.split_once('=') {
        let (name, key) = source.split_once('/').ok_or(Invalid)?;
        (name, Target::Variable { name: variable.to_owned(), key: key.to_owned() })
    } else {
        (text, Target::Variables)
    };
    names::dns_subdomain(name).is_empty().then(|| SecretUse { name: name.to_owned(), target }).ok_or(Invalid)
}
