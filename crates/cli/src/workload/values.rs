//! Parsers for the values of the workload flags.

use api::job_changes::MEMORY_MIN;
use api::quantity::Quantity;

#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error("expected a positive number of CPUs, such as 2, 0.5 or 500m")]
    Cpu,
    #[error("expected at least 1M, with a unit such as 512Mi or 4Gi (a lowercase m means thousandths of a byte)")]
    Memory,
    #[error("expected KEY=VALUE")]
    Label,
    #[error("expected NAME=VALUE, or the NAME of a variable that is set to UTF-8 text in this environment")]
    Variable,
    #[error("expected HOST_PATH[:CONTAINER_PATH][:ro] with absolute paths, or CLAIM:CONTAINER_PATH[:ro]")]
    Volume,
    #[error("expected an absolute path")]
    Path,
    #[error("expected a positive duration with units s, m, h or d, such as 90s, 10m or 1h30m")]
    Duration,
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
    Quantity::parse(text).ok().filter(|bytes| bytes.value() >= MEMORY_MIN).map(|_| text.to_owned()).ok_or(Error::Memory)
}

pub fn label(text: &str) -> Result<(String, String), Error> {
    text.split_once('=').map(|(key, value)| (key.to_owned(), value.to_owned())).ok_or(Error::Label)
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
    if !is_source || !container.starts_with('/') || container.contains(':') {
        return Err(Error::Volume);
    }
    Ok(Volume { source: source.to_owned(), container: container.to_owned(), read_only: read_only.is_some() })
}

/// Whole seconds, rounded up.
pub fn seconds(text: &str) -> Result<u32, Error> {
    let duration = pacing::duration::parse(text).map_err(|_| Error::Duration)?;
    u32::try_from(duration.as_millis().div_ceil(1000)).ok().filter(|seconds| *seconds > 0).ok_or(Error::Duration)
}
