//! Where the data directory of `raftsman dev` is.

use std::path::PathBuf;

use exit_code::Failure;

/// `$XDG_STATE_HOME/raftsman`, else `~/.local/state/raftsman`.
pub fn default_data_dir() -> Result<PathBuf, Failure> {
    let set = |name: &str| std::env::var_os(name).filter(|value| !value.is_empty()).map(PathBuf::from);
    let state = set("XDG_STATE_HOME").or_else(|| set("HOME").map(|home| home.join(".local/state")));
    state.map(|state| state.join("raftsman")).ok_or_else(|| {
        Failure::Usage("neither HOME nor XDG_STATE_HOME is set; choose a directory with --data-dir".into())
    })
}
