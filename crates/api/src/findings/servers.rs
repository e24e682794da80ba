//! The warnings that follow from what the servers have recorded about themselves.

use std::collections::BTreeMap;

use proto::raftsman_v1::ServerReport;

use super::{Finding, Kind, names};

pub(super) fn findings(servers: &[ServerReport]) -> Vec<Finding> {
    let mut findings = Vec::new();
    let mut flags: BTreeMap<&str, BTreeMap<&str, Vec<String>>> = BTreeMap::new();
    for ServerReport { name, settings, provider_problem, .. } in servers {
        if !provider_problem.is_empty() {
            let message = format!("single sign-on may fail on server {name}: {provider_problem}");
            findings.push(Finding::new(Kind::ProviderUnreachable, message).about_server(name));
        }
        for (flag, value) in settings {
            let value = if value.is_empty() { "not set" } else { value };
            flags.entry(flag).or_default().entry(value).or_default().push(name.clone());
        }
    }
    for (flag, values) in flags.into_iter().filter(|(_, values)| values.len() > 1) {
        let values =
            Vec::from_iter(values.into_iter().map(|(value, servers)| format!("{value} on {}", names(servers))));
        let message = format!(
            "{flag} differs between servers ({}); set the same on all, and restart them one at a time",
            values.join("; ")
        );
        findings.push(Finding::new(Kind::SettingsDiffer, message));
    }
    findings
}
