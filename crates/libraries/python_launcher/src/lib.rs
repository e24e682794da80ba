//! The shell script that prepares a task of `--python`, and is then replaced by the user's command.
//!
//! ```text
//!  client: command = COMMAND, args = the user's command, variables = the flags
//!  agent:  SCRIPT_VARIABLE = script()
//! ```
//!
//! Stored Jobs and CronJobs run the script of whichever agent starts them, so the command, the variables and the paths here are
//! an interface between releases. A Job that sets [`SCRIPT_VARIABLE`] itself keeps its own copy, as those of 0.4.0 do.

use std::sync::LazyLock;

/// The container's `command`. The user's command is in `args`.
pub const COMMAND: [&str; 4] = ["sh", "-c", r#"eval "$RAFTSMAN_PYTHON_SETUP" && exec "$@""#, "sh"];

pub const SCRIPT_VARIABLE: &str = "RAFTSMAN_PYTHON_SETUP";
/// The requirements files, one per line.
pub const REQUIREMENTS: &str = "RAFTSMAN_REQUIREMENTS";
/// The position in `args` of the word that may be a script with inline metadata.
pub const SCRIPT_ARGUMENT: &str = "RAFTSMAN_SCRIPT_ARGUMENT";
/// The user's volumes in /work, one per line. The search for uploaded packages leaves them out.
pub const WORK_VOLUMES: &str = "RAFTSMAN_WORK_VOLUMES";
/// Where to look for the project if there is none above the script or the working directory.
pub const PROJECT: &str = "RAFTSMAN_PYTHON_PROJECT";
/// The project's extras, separated by spaces.
pub const EXTRAS: &str = "RAFTSMAN_PYTHON_EXTRAS";
/// The project's dependency groups, separated by spaces.
pub const GROUPS: &str = "RAFTSMAN_PYTHON_GROUPS";

/// The variables that the script or its shell overwrites or unsets.
pub const RESERVED: &[&str] = &[
    SCRIPT_VARIABLE,
    REQUIREMENTS,
    SCRIPT_ARGUMENT,
    WORK_VOLUMES,
    PROJECT,
    EXTRAS,
    GROUPS,
    "VIRTUAL_ENV",
    "UV_PROJECT_ENVIRONMENT",
    "_own",
    "_uv",
    "_value",
    "IFS",
    "OPTIND",
    "PPID",
    "PWD",
];

/// The name of the ConfigMap and of the Secret with a namespace's settings. Both are optional.
pub const SETTINGS_NAME: &str = "raftsman-python";
/// Where the script expects the ConfigMap.
pub const CONFIG_MAP_PATH: &str = "/.task/configmap";
/// Where the script expects the Secret.
pub const SECRET_PATH: &str = "/.task/secret";

/// The version of uv in the default image, which is the one that the tests use.
pub const UV_VERSION: &str = "0.14.0";

/// All but the last only define functions.
const PARTS: [&str; 7] = [
    include_str!("settings.sh"),
    include_str!("cache.sh"),
    include_str!("environment.sh"),
    include_str!("client.sh"),
    include_str!("lock.sh"),
    include_str!("project.sh"),
    include_str!("main.sh"),
];

/// The script, without comments and indentation.
pub fn script() -> &'static str {
    static SCRIPT: LazyLock<String> = LazyLock::new(|| {
        let lines = PARTS.iter().flat_map(|part| part.lines()).map(str::trim);
        Vec::from_iter(lines.filter(|line| !line.is_empty() && !line.starts_with('#'))).join("\n")
    });
    &SCRIPT
}
