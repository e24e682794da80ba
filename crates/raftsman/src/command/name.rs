//! Object names on the command line. Commands print `job.batch/pi`, as kubectl does, and accept that form too.

/// A name with the prefix of another kind, or with nothing after its prefix.
#[derive(Debug, thiserror::Error)]
#[error("expected NAME or {printed}/NAME")]
pub struct InvalidName {
    printed: &'static str,
}

/// The name of a Job.
pub fn job(text: &str) -> Result<String, InvalidName> {
    strip(text, &["job.batch", "jobs.batch", "job", "jobs"])
}

/// The name of a CronJob.
pub fn cron_job(text: &str) -> Result<String, InvalidName> {
    strip(text, &["cronjob.batch", "cronjobs.batch", "cronjob", "cronjobs", "cj"])
}

/// The name of a node.
pub fn node(text: &str) -> Result<String, InvalidName> {
    strip(text, &["node", "nodes", "no"])
}

/// `kinds`: the accepted prefixes, the one that commands print first.
fn strip(text: &str, kinds: &[&'static str]) -> Result<String, InvalidName> {
    let Some((kind, name)) = text.split_once('/') else { return Ok(text.to_owned()) };
    if kinds.iter().any(|known| known.eq_ignore_ascii_case(kind)) && !name.is_empty() && !name.contains('/') {
        Ok(name.to_owned())
    } else {
        Err(InvalidName { printed: kinds[0] })
    }
}
