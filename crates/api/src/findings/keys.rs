//! The findings about encryption, the recovery key and unfinished rotations.

use proto::raftsman_v1::{ClusterStatus, EncryptionState};

use super::{Finding, Kind};

pub(super) fn findings(cluster: &ClusterStatus, is_rotating_ca: bool) -> Vec<Finding> {
    let mut findings = rotations(cluster, is_rotating_ca);
    if let Some(state) = &cluster.encryption {
        let counts = state.secrets.as_ref();
        let unreadable = counts.and_then(|counts| unreadable_secrets(counts.unreadable, &counts.unreadable_names));
        findings.extend(unreadable.map(|message| Finding::new(Kind::SecretUnreadable, message)));
        findings.extend(incomplete(state).map(|message| Finding::new(Kind::EncryptionIncomplete, message)));
    }
    if cluster.recovery_key.as_ref().is_some_and(|key| crate::time::opt(&key.confirmed).is_none()) {
        let message = "the recovery key is not confirmed, and without it a restore loses the encrypted Secrets and the CA; \
                       keep a copy off the servers (`raftsman recovery-key export`), and run `raftsman recovery-key \
                       confirm COPY`";
        findings.push(Finding::new(Kind::RecoveryKeyUnconfirmed, message));
    }
    findings
}

/// A sentence about the Secrets that cannot be decrypted, if there are any. `names` are those of the first ones.
pub fn unreadable_secrets(count: i64, names: &[String]) -> Option<String> {
    let more = match count - names.len() as i64 {
        0 => String::new(),
        more => format!(" and {more} more"),
    };
    let names = names.join(", ");
    (count > 0).then(|| format!("Secrets that cannot be decrypted: {names}{more}; delete them and create them again"))
}

fn incomplete(state: &EncryptionState) -> Option<String> {
    if state.rewriting {
        return (!state.error.is_empty()).then(|| format!("rewriting the Secrets is held up: {}", state.error));
    }
    let unencrypted = state.secrets.as_ref()?.unencrypted;
    (state.enabled && unencrypted > 0)
        .then(|| format!("Secrets stored in clear text: {unencrypted}; run `raftsman encryption enable`"))
}

fn rotations(cluster: &ClusterStatus, is_rotating_ca: bool) -> Vec<Finding> {
    let keys = cluster.keys.clone().unwrap_or_default();
    let has = |state: &str| keys.signing_keys.iter().any(|key| key.state == state);
    // One that fails is reported as `EncryptionIncomplete`.
    let is_rewriting = cluster.encryption.as_ref().is_some_and(|state| state.rewriting && state.error.is_empty());
    let all = [
        (is_rotating_ca, "CAs", "the old ones are still trusted; run `raftsman certificate rotate-ca --retire-old`"),
        (
            !keys.next_cluster_key.is_empty(),
            "cluster key",
            "the old one is still in use; start or remove the servers that are down, and run `raftsman key rotate cluster`",
        ),
        (is_rewriting, "data key", "the servers are still rewriting the Secrets; see `raftsman encryption status`"),
        (
            has("next"),
            "service account key",
            match keys.key_set_url.as_str() {
                "" => "the new one does not sign yet; run `raftsman key rotate service-account`",
                _ => "the new one does not sign yet; once it is published, run `raftsman key rotate service-account`",
            },
        ),
        (has("previous"), "service account key", "a previous one is still accepted; run `raftsman key retire`"),
    ];
    let finding = |(_, what, state)| {
        Finding::new(Kind::RotationUnfinished, format!("the rotation of the {what} is unfinished: {state}"))
    };
    all.into_iter().filter(|(applies, ..)| *applies).map(finding).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_cas_and_the_data_key_are_reported_through_an_older_server_too() {
        let encryption = Some(EncryptionState { rewriting: true, ..EncryptionState::default() });
        let found = rotations(&ClusterStatus { encryption, ..ClusterStatus::default() }, true);
        assert!(found.len() == 2 && found[0].message.contains("--retire-old") && found[1].message.contains("data key"));
    }
}
