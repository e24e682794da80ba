//! The cluster-wide settings of certificates, and their bounds.

use std::net::IpAddr;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::Error;

const DAY: u64 = 86_400;
const LIFETIME_MIN: Duration = Duration::from_secs(20);
const LIFETIME_MAX: Duration = Duration::from_secs(1825 * DAY);
const NAMES_MAX: usize = 64;

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Settings {
    /// Of every certificate but those of the CAs.
    pub lifetime: Duration,
    /// Extra DNS names and IP addresses in the API certificate of every server.
    pub names: Vec<String>,
}

impl Default for Settings {
    fn default() -> Self {
        Settings { lifetime: Duration::from_secs(90 * DAY), names: Vec::new() }
    }
}

impl Settings {
    /// The same settings with sorted, canonical names, or why they are invalid.
    pub fn checked(&self) -> Result<Settings, Error> {
        let mut names = self.names.iter().map(|name| check_name(name)).collect::<Result<Vec<_>, _>>()?;
        names.sort();
        names.dedup();
        if names.len() > NAMES_MAX {
            return Err(Error::Setting(format!("a cluster can have at most {NAMES_MAX} extra certificate names")));
        }
        Ok(Settings { lifetime: check_lifetime(self.lifetime)?, names })
    }
}

/// The lifetime in whole seconds, if it is within the bounds.
pub fn check_lifetime(lifetime: Duration) -> Result<Duration, Error> {
    if !(LIFETIME_MIN..=LIFETIME_MAX).contains(&lifetime) {
        return Err(Error::Setting("the certificate lifetime must be between 20s and 1825d".to_owned()));
    }
    Ok(Duration::from_secs(lifetime.as_secs()))
}

/// An IP address or DNS name in the form in which [`crate::Info::names`] returns it.
pub fn check_name(name: &str) -> Result<String, Error> {
    if let Ok(address) = name.trim_start_matches('[').trim_end_matches(']').parse::<IpAddr>() {
        return Ok(address.to_string());
    }
    let name = name.strip_suffix('.').unwrap_or(name);
    if rustls::pki_types::DnsName::try_from(name.strip_prefix("*.").unwrap_or(name)).is_err() {
        let problem = "expected a DNS name or an IP address, without a scheme or port";
        return Err(Error::Setting(format!("invalid certificate name {name:?}: {problem}")));
    }
    Ok(name.to_ascii_lowercase())
}
