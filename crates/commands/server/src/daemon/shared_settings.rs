//! The settings that must be equal on all servers, which `raftsman status` compares.
//!
//! These are the values in effect, so `60s` equals `1m`. Servers of different releases are compared too, so keep their format.

use std::collections::BTreeMap;
use std::time::Duration;

use api::silence::Stay;
use apiserver::blobs::Backend;
use chrono::TimeDelta;
use pacing::duration;

/// By flag.
pub type SharedSettings = BTreeMap<String, String>;

pub fn of_apiserver(config: &apiserver::Config) -> SharedSettings {
    let toleration = match config.unreachable_toleration {
        Some(Stay::For(time)) => duration::format(time),
        Some(Stay::ForEver) => "forever".to_owned(),
        // As servers of 0.5.0 report the default.
        None => "5m0s".to_owned(),
    };
    let mut all = BTreeMap::from([
        ("--allow-simulated-nodes", config.allow_simulated_nodes.to_string()),
        ("--default-unreachable-toleration", toleration),
        ("--history-max-size", config.history.max_size.to_string()),
        ("--oidc-issuer-url", String::new()),
        ("--service-account-issuer", config.issuer.urls.join(",")),
        ("--service-account-jwks-uri", config.issuer.jwks_uri.clone().unwrap_or_default()),
    ]);
    all.extend(config.oidc.iter().flat_map(|oidc| oidc.settings()));
    let mut retentions = vec![("--history-retention", config.history.retention)];
    // A server may store nothing, and read from the others.
    if let Some(backend) = &config.files.backend {
        all.insert("--files", describe(backend));
        all.insert("--files-max-size", config.files.max_bytes.to_string());
        retentions.push(("--files-retention", config.files.max_age));
    }
    if let Some(backend) = &config.log_archive.backend {
        all.insert("--log-archive", describe(backend));
        retentions.push(("--log-archive-retention", config.log_archive.max_age));
        if matches!(backend, Backend::Bucket(_)) {
            all.insert("--log-archive-max-size", config.log_archive.max_bytes.to_string());
        }
    }
    let all = all.into_iter().map(|(flag, value)| (flag.to_owned(), value));
    all.chain(retentions.into_iter().flat_map(|(flag, set)| retention(flag, set))).collect()
}

/// Those of the controllers, the scheduler and the snapshot schedule.
pub fn of_member(
    node_grace: Duration,
    scheduler: &scheduler::Settings,
    snapshots: Option<&super::snapshots::Settings>,
) -> SharedSettings {
    let time = |delta: TimeDelta| duration::format(delta.to_std().unwrap_or_default());
    let all = [
        ("--node-grace", node_grace.as_secs().to_string()),
        ("--reservation-timeout", time(scheduler.reservation_timeout)),
        ("--reserve-after", scheduler.reserve_after.map_or_else(|| "never".to_owned(), time)),
        ("--scoring-strategy", format!("{:?}", scheduler.strategy)),
    ];
    let snapshots = snapshots.into_iter().flat_map(|settings| settings.shared());
    all.into_iter().map(|(flag, value)| (flag.to_owned(), value)).chain(snapshots).collect()
}

/// The default is reported as the 30 days of 0.5.0. A retention of that length deletes what the default keeps, so a second entry
/// tells them apart.
fn retention(flag: &str, set: Option<Duration>) -> SharedSettings {
    const DEFAULT: Duration = Duration::from_secs(30 * 86_400);
    let mut entries = BTreeMap::from([(flag.to_owned(), duration::format(set.unwrap_or(DEFAULT)))]);
    if set.is_none_or(|set| set == DEFAULT) {
        entries.insert(format!("the use of {flag}"), set.map(|_| "set".to_owned()).unwrap_or_default());
    }
    entries
}

fn describe(backend: &Backend) -> String {
    match backend {
        Backend::Directory(_) => "a directory".to_owned(),
        Backend::Bucket(bucket) => format!("S3 location {:.8}", bucket.id()),
    }
}
