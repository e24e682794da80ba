//! Parsers for the values of the workload flags.

use api::deadline_signal::SIGNALS;
use api::job_changes::MEMORY_MIN;
use api::quantity::Quantity;
use serde_json::{Value, json};

use super::spelling;

/// The API's limit for an Indexed Job with `backoffLimitPerIndex` and no `maxFailedIndexes`.
pub const ARRAY_MAX: i64 = 100_000;
const EFFECTS: [&str; 3] = ["NoSchedule", "PreferNoSchedule", "NoExecute"];

#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error("expected a positive number of CPUs, such as 2, 0.5 or 500m")]
    Cpu,
    #[error("expected at least 1M, with a unit such as 512Mi or 4Gi{}", hint(.0))]
    Memory(Option<String>),
    #[error("expected the number of tasks, at most {ARRAY_MAX}, whose indexes then start at 0{}", hint(.0))]
    Array(Option<String>),
    #[error("expected a number of GPUs, such as 1; choose a model with --node-selector or --gpu-resource")]
    Gpus,
    #[error(
        "a volume is an absolute path on the node, or CLAIM:CONTAINER_PATH; to send local files into the working \
         directory, use --upload {0}, and --collect to get results back"
    )]
    LocalVolume(String),
    #[error("expected SIGNAL[@TIME], such as USR1@5m, with one of {}", SIGNALS.join(", "))]
    Signal,
    #[error("expected the name of a ServiceAccount in the Job's namespace, such as driver")]
    ServiceAccount,
    #[error("expected KEY=VALUE")]
    Label,
    #[error("expected a taint such as gpu, gpu=true or gpu=true:NoSchedule; the effects are {}", EFFECTS.join(", "))]
    Toleration,
    #[error("expected NAME=VALUE, or the NAME of a variable that is set to UTF-8 text in this environment")]
    Variable,
    #[error("expected HOST_PATH[:CONTAINER_PATH][:ro] with absolute paths, or CLAIM:CONTAINER_PATH[:ro]")]
    Volume,
    #[error("expected an absolute path")]
    Path,
    #[error("expected a positive duration with units s, m, h or d, such as 90s, 10m or 1h30m{}", hint(.0))]
    Duration(Option<String>),
}

fn hint(correction: &Option<String>) -> String {
    correction.as_ref().map(|correction| format!("; write {correction}")).unwrap_or_default()
}

/// A path of the node or a PersistentVolumeClaim, mounted into the container.
#[derive(Clone, Debug)]
pub struct Volume {
    /// An absolute path, or the name of a claim.
    pub source: String,
    pub container: String,
    pub read_only: bool,
}

pub fn cpu(text: &str) -> Result<String, Error> {
    Quantity::parse(text).ok().filter(|cpu| cpu.signum() > 0).map(|_| text.to_owned()).ok_or(Error::Cpu)
}

pub fn memory(text: &str) -> Result<String, Error> {
    let is_valid = |text: &str| Quantity::parse(text).is_ok_and(|bytes| bytes.value() >= MEMORY_MIN);
    is_valid(text).then(|| text.to_owned()).ok_or_else(|| Error::Memory(spelling::size(text).filter(|it| is_valid(it))))
}

pub fn array(text: &str) -> Result<i32, Error> {
    let size = text.parse().ok().filter(|size: &i32| (1..=ARRAY_MAX).contains(&i64::from(*size)));
    size.ok_or_else(|| Error::Array(spelling::array(text)))
}

pub fn service_account(text: &str) -> Result<String, Error> {
    api::names::dns_subdomain(text).is_empty().then(|| text.to_owned()).ok_or(Error::ServiceAccount)
}

pub fn gpus(text: &str) -> Result<u16, Error> {
    text.parse().map_err(|_| Error::Gpus)
}

pub fn label(text: &str) -> Result<(String, String), Error> {
    text.split_once('=').map(|(key, value)| (key.to_owned(), value.to_owned())).ok_or(Error::Label)
}

/// The toleration of the taint `KEY[=VALUE][:EFFECT]`. An empty key, which would tolerate every taint, is rejected.
pub fn toleration(text: &str) -> Result<Value, Error> {
    let (rest, effect) = text.split_once(':').map_or((text, None), |(rest, effect)| (rest, Some(effect)));
    let (key, value) = rest.split_once('=').map_or((rest, None), |(key, value)| (key, Some(value)));
    let is_valid = api::names::label_key(key).is_empty()
        && value.is_none_or(|value| api::names::label_value(value).is_empty())
        && effect.is_none_or(|effect| EFFECTS.contains(&effect));
    let operator = if value.is_some() { "Equal" } else { "Exists" };
    is_valid
        .then(|| json!({"key": key, "operator": operator, "value": value, "effect": effect}))
        .ok_or(Error::Toleration)
}

/// `NAME=VALUE`, or `NAME` for the value in the caller's environment.
pub fn variable(text: &str) -> Result<(String, String), Error> {
    let found = label(text).ok().or_else(|| Some((text.to_owned(), std::env::var(text).ok()?)));
    found.filter(|(name, _)| !name.is_empty()).ok_or(Error::Variable)
}

pub fn absolute_path(text: &str) -> Result<String, Error> {
    text.starts_with('/').then(|| text.to_owned()).ok_or(Error::Path)
}

pub fn volume(text: &str) -> Result<Volume, Error> {
    let read_only = text.strip_suffix(":ro");
    let paths = read_only.or_else(|| text.strip_suffix(":rw")).unwrap_or(text);
    let (source, container) = paths.split_once(':').unwrap_or((paths, paths));
    let is_source = source.starts_with('/') || api::names::dns_subdomain(source).is_empty();
    if !is_source && (source.starts_with(['.', '~']) || source.contains('/')) {
        return Err(Error::LocalVolume(source.to_owned()));
    }
    if !is_source || !container.starts_with('/') || container.contains(':') {
        return Err(Error::Volume);
    }
    Ok(Volume { source: source.to_owned(), container: container.to_owned(), read_only: read_only.is_some() })
}

/// Whole seconds, rounded up.
pub fn seconds(text: &str) -> Result<u32, Error> {
    let duration = pacing::duration::parse(text).map_err(|_| Error::Duration(spelling::duration(text)))?;
    u32::try_from(duration.as_millis().div_ceil(1000)).ok().filter(|seconds| *seconds > 0).ok_or(Error::Duration(None))
}

pub fn seconds_or_zero(text: &str) -> Result<u32, Error> {
    if matches!(text, "0" | "0s") { Ok(0) } else { seconds(text) }
}

/// Like [`seconds`], but rejects a bare number, which means minutes to Slurm's `--time`.
pub fn seconds_with_unit(text: &str) -> Result<u32, Error> {
    let seconds = seconds(text)?;
    text.ends_with(char::is_alphabetic)
        .then_some(seconds)
        .ok_or_else(|| Error::Duration(Some(format!("{text}m or {text}s"))))
}

/// Slurm's `[B:]SIGNAL[@TIME]`: the signal's full name, and the seconds before the limit.
pub fn signal(text: &str) -> Result<(&'static str, u32), Error> {
    let (name, time) = text.split_once('@').unwrap_or((text, "60s"));
    let name = name.strip_prefix("B:").unwrap_or(name).to_ascii_uppercase();
    let name = name.parse::<u8>().ok().and_then(|it| api::why::signal_name(128 + i32::from(it))).unwrap_or(&name);
    let known = SIGNALS.iter().find(|known| **known == name || known.strip_prefix("SIG") == Some(name));
    Ok((known.ok_or(Error::Signal)?, seconds(time)?))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_signal_is_written_as_for_slurm() {
        for text in ["USR1", "usr1@1m", "SIGUSR1@60", "B:10@60s"] {
            assert_eq!(signal(text).unwrap(), ("SIGUSR1", 60), "{text}");
        }
        for text in ["", "@60", "KILL@60", "9", "0", "USR1@", "USR1@0", "R:USR1"] {
            assert!(signal(text).is_err(), "{text}");
        }
    }

    #[test]
    fn values_of_slurm_and_docker_get_the_right_form() {
        for (error, end) in [
            (array("0-9").err(), "write --array 10"),
            (array("1-10%2").err(), "write --array 10 --parallel 2, and add 1 to the index in your command"),
            (array("9-0").err(), "start at 0"),
            (array("0-15:4").err(), "start at 0"),
            (array("100001").err(), "start at 0"),
            (memory("4GB").err(), "write 4Gi"),
            (memory("8g").err(), "write 8Gi"),
            (memory("1.5 GiB").err(), "write 1.5Gi"),
            (memory("256m").err(), "write 256Mi"),
            (memory("4096").err(), "write 4096Mi"),
            (memory("4kb").err(), "512Mi or 4Gi"),
            (seconds("01:30:00").err(), "write 1h30m"),
            (seconds("2-12").err(), "write 2d12h"),
            (seconds_with_unit("10").err(), "write 10m or 10s"),
            (seconds("10:00").err(), "write 10m"),
            (volume("./data:/data").err(), "--upload ./data, and --collect to get results back"),
        ] {
            let error = error.expect(end).to_string();
            assert!(error.ends_with(end), "{error}");
        }
    }
}
