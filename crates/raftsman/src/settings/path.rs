//! Expands `~` in paths. No shell does that in a configuration file, in a systemd unit, or after `--flag=`.

use std::any::TypeId;
use std::path::{Path, PathBuf};

use clap::Command;
use clap::builder::{PathBufValueParser, TypedValueParser};

#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    #[error("HOME is not set, so ~ cannot be expanded; use the full path")]
    NoHome,
    #[error("~USER and $VARIABLE are not expanded; use the full path, or prefix it with ./ to use the name literally")]
    NotExpanded,
}

/// Makes every path argument of `command` and its subcommands expand `~`.
pub fn expand_in(command: Command) -> Command {
    let command = command.mut_args(|arg| {
        if arg.get_value_parser().type_id() == TypeId::of::<PathBuf>() {
            arg.value_parser(PathBufValueParser::new().try_map(expand))
        } else {
            arg
        }
    });
    command.mut_subcommands(expand_in)
}

/// A path that exists as written stays as it is, because a daemon may already keep its data there.
pub fn expand(path: PathBuf) -> Result<PathBuf, Error> {
    let home = std::env::var_os("HOME").filter(|home| !home.is_empty()).map(PathBuf::from);
    if path.exists() { Ok(path) } else { with_home(path, home.as_deref()) }
}

fn with_home(path: PathBuf, home: Option<&Path>) -> Result<PathBuf, Error> {
    match path.strip_prefix("~") {
        Ok(rest) => Ok(home.ok_or(Error::NoHome)?.join(rest)),
        Err(_) if path.to_string_lossy().starts_with(['~', '$']) => Err(Error::NotExpanded),
        Err(_) => Ok(path),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_leading_tilde_is_expanded() {
        let expanded = |path: &str| with_home(path.into(), Some(Path::new("/home/a")));
        assert_eq!(expanded("~/data"), Ok("/home/a/data".into()));
        assert_eq!(expanded("~"), Ok("/home/a".into()));
        assert_eq!(expanded("./~/a~"), Ok("./~/a~".into()));
        assert_eq!(expanded("~bob/data"), Err(Error::NotExpanded));
        assert_eq!(expanded("${HOME}/data"), Err(Error::NotExpanded));
        assert_eq!(with_home("~/data".into(), None), Err(Error::NoHome));
    }
}
