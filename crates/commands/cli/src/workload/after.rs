//! `--after NAME[=CONDITION]`.

use api::dependency::{COMPLETE, FAILED, FINISHED, INDEX_COMPLETE};
use proto::batch_v1::{CronJob, Job};
use serde_json::{Value, json};

use crate::connection::Session;
use crate::name;

const CONDITIONS: [&str; 4] = [COMPLETE, FAILED, FINISHED, INDEX_COMPLETE];

/// What a name without `job/` or `cronjob/` refers to.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum BareName {
    Job,
    CronJob,
}

#[derive(Clone, Debug)]
pub struct Dependency {
    /// `None`: the name had no prefix.
    kind: Option<BareName>,
    name: String,
    condition: Option<&'static str>,
}

#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error("expected NAME, job/NAME or cronjob/NAME")]
    Name,
    #[error("the condition must be one of {}", CONDITIONS.join(", "))]
    Condition,
}

pub fn parse(text: &str) -> Result<Dependency, Error> {
    let (target, condition) = match text.split_once('=') {
        Some((target, condition)) => {
            let known = CONDITIONS.into_iter().find(|known| known.eq_ignore_ascii_case(condition.trim()));
            (target.trim(), Some(known.ok_or(Error::Condition)?))
        }
        None => (text.trim(), None),
    };
    let (kind, name) = match (name::job(target), name::cron_job(target)) {
        (Ok(name), Ok(_)) => (None, name),
        (Ok(name), Err(_)) => (Some(BareName::Job), name),
        (Err(_), Ok(name)) => (Some(BareName::CronJob), name),
        _ => return Err(Error::Name),
    };
    Ok(Dependency { kind, name, condition })
}

impl Dependency {
    /// An entry of `dependsOn`.
    pub fn manifest(&self, bare: BareName) -> Value {
        match self.kind.unwrap_or(bare) {
            BareName::Job => json!({"name": self.name, "condition": self.condition}),
            BareName::CronJob => json!({"cronJob": self.name, "condition": self.condition}),
        }
    }

    /// A warning if the server says that it does not exist.
    pub async fn missing(&self, session: &Session, bare: BareName) -> Option<String> {
        let (Session { client, namespace, .. }, name) = (session, &self.name);
        let (kind, other, error) = match self.kind.unwrap_or(bare) {
            BareName::Job => {
                let error = client.get::<Job>(namespace, name).await.err().filter(client::Error::is_not_found)?;
                match client.job_record(namespace, name, "").await {
                    Ok(record) if record.retired => return None,
                    Ok(record) => {
                        return Some(format!(
                            "--after: Job {name} was deleted ({}), and its record does not count; waiting for a new Job of that name",
                            record.result
                        ));
                    }
                    Err(_) => ("Job", "CronJob, write cronjob", error),
                }
            }
            BareName::CronJob => ("CronJob", "Job, write job", client.get::<CronJob>(namespace, name).await.err()?),
        };
        error.is_not_found().then(|| format!("--after: {kind} {name} does not exist yet (for a {other}/{name})"))
    }
}
