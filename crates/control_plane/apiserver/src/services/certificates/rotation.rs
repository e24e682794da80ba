//! CA rotation: starting it, and deciding when its next step is safe.
//!
//! ```text
//!  start --> Trusting --all servers trust the new CAs--> Signing --nobody needs the old CAs--> done
//! ```

use api::status::{self, StatusError};
use chrono::DateTime;
use pki::{Keyring, Phase, Rotation};
use proto::raftsman_v1::{RotateCaRequest, RotateCaResponse};

use super::Manager;
use super::keyring;
use super::overview::{self, some_of};

/// Seconds that a forced rotation gives Ready nodes to renew. Agents poll at least once a minute.
const FORCED_GRACE: i64 = 120;

/// Who has not caught up with the keyring.
#[derive(Debug, Default)]
struct Behind {
    servers: Vec<String>,
    offline_servers: Vec<String>,
    nodes: Vec<String>,
    /// Those that are not Ready, or whose agent does not report a certificate.
    offline_nodes: Vec<String>,
    /// Pods that cannot verify a certificate of the new CA.
    pods: Vec<String>,
}

/// Starts a rotation, or makes the current one end earlier.
///
/// # Errors
/// 412 if the cluster is not managed, or if Pods depend on the cross-signed certificate that a rotation would replace.
pub(crate) async fn start(manager: &Manager, request: RotateCaRequest) -> Result<RotateCaResponse, StatusError> {
    let admin_restricted = !request.admin_csr.is_empty();
    let admin_key = admin_restricted.then(|| pki::csr_key_hash(&request.admin_csr)).transpose();
    let admin_key = admin_key.map_err(|error| status::bad_request(error.to_string()))?;
    keyring::change(manager, |keyring| {
        let is_new = keyring.rotation().is_none() && !request.retire_old;
        if is_new && !request.force && keyring.api.can_bridge() {
            let pods = overview::pods_with_old_ca(manager, keyring, &overview::nodes(manager));
            if !pods.is_empty() {
                let message = format!(
                    "Pods from before the last CA rotation are still running, and might lose the API server: {}; wait until they \
                     end, or use --force",
                    some_of(&pods)
                );
                return Err(status::failure(412, "PreconditionFailed", message));
            }
        }
        if is_new {
            keyring::require_settled(keyring)?;
            keyring.rotate(manager.registry.now()).map_err(status::internal_error)?;
        }
        keyring.hasten(request.retire_old, request.force);
        admin_key.into_iter().for_each(|key| keyring.restrict_admins(key));
        Ok(RotateCaResponse { started: is_new, admin_restricted })
    })
    .await
}

/// Takes the next step if it is safe.
pub(super) async fn step(manager: &Manager) -> Result<(), StatusError> {
    let Some(seen) = manager.state.keyring() else { return Ok(()) };
    let Some(rotation) = seen.rotation() else { return Ok(()) };
    // This phase may last for months, so it must not cost a scan of all nodes and Pods each time.
    if awaited_expiry(rotation, manager.registry.now().timestamp()).is_some() {
        return Ok(());
    }
    overview::read_members(manager).await?;
    if !waiting_for(manager, &seen).is_empty() {
        return Ok(());
    }
    let advanced = keyring::change(manager, |keyring| {
        // The cache is consistent now, and may show a server that has just joined.
        let is_safe = *keyring == *seen && waiting_for(manager, keyring).is_empty();
        if is_safe {
            keyring.advance(manager.registry.now()).map_err(status::internal_error)?;
        }
        Ok(is_safe)
    });
    match (advanced.await?, rotation.phase) {
        (true, Phase::Trusting) => tracing::info!("CA rotation: the new CAs sign from now on"),
        (true, Phase::Signing { .. }) => tracing::info!("CA rotation complete: the old CAs are no longer trusted"),
        (false, _) => {}
    }
    Ok(())
}

/// What the next step waits for; empty if it is safe.
pub(super) fn waiting_for(manager: &Manager, keyring: &Keyring) -> Vec<String> {
    let Some(rotation) = keyring.rotation() else { return Vec::new() };
    let mut behind = Behind::default();
    let servers = overview::servers_and_members(manager);
    for server in servers.into_iter().filter(|server| !server.has_installed(keyring.generation())) {
        if server.live { &mut behind.servers } else { &mut behind.offline_servers }.push(server.name);
    }
    if rotation.phase != Phase::Trusting {
        let (nodes, signer) = (overview::nodes(manager), keyring.api.signer().info().common_name);
        for node in nodes.iter().filter(|node| node.issued_by(&signer).is_none()) {
            let is_online = node.record.is_some() && node.is_ready();
            if is_online { &mut behind.nodes } else { &mut behind.offline_nodes }.push(node.node.name().to_owned());
        }
        if !keyring.api.can_bridge() {
            behind.pods = overview::pods_with_old_ca(manager, keyring, &nodes);
        }
    }
    decide(rotation, &behind, manager.registry.now().timestamp())
}

fn awaited_expiry(rotation: Rotation, now: i64) -> Option<i64> {
    match rotation.phase {
        Phase::Signing { until } if !rotation.retire_early && now <= until => Some(until),
        _ => None,
    }
}

fn decide(rotation: Rotation, behind: &Behind, now: i64) -> Vec<String> {
    let is_forced = rotation.force;
    let is_signing = rotation.phase != Phase::Trusting;
    let expiry = awaited_expiry(rotation, now);
    // After the expiry, a node that has not renewed has nothing left to lose.
    let awaits_nodes = is_signing && (rotation.retire_early || expiry.is_some());
    let groups = [
        (true, "servers to install the new CAs", &behind.servers),
        (!is_forced, "offline servers to return or be removed", &behind.offline_servers),
        (awaits_nodes && (!is_forced || now < rotation.since + FORCED_GRACE), "nodes to renew", &behind.nodes),
        (awaits_nodes && !is_forced, "offline or outdated nodes to renew or be deleted", &behind.offline_nodes),
        (is_signing && !is_forced, "Pods that know only the old CA to end", &behind.pods),
    ];
    let waiting = groups.into_iter().filter(|(applies, _, names)| *applies && !names.is_empty());
    let mut reasons: Vec<String> = waiting.map(|(_, what, names)| format!("{what}: {}", some_of(names))).collect();
    if let Some(expiry) = expiry.and_then(|expiry| DateTime::from_timestamp(expiry, 0)) {
        reasons.push(format!("the last certificate of the old CAs to expire at {}", api::time::rfc3339(expiry)));
    }
    reasons
}

#[cfg(test)]
mod tests {
    use super::*;

    const PLAIN: (bool, bool) = (false, false);
    const EARLY: (bool, bool) = (true, false);
    const FORCED: (bool, bool) = (true, true);

    fn waits(phase: Phase, (retire_early, force): (bool, bool), behind: &Behind, now: i64) -> bool {
        !decide(Rotation { phase, since: 0, retire_early, force, admin_key: None }, behind, now).is_empty()
    }

    #[test]
    fn each_step_waits_for_those_that_it_would_cut_off() {
        let one = || vec!["x".to_owned()];
        let signing = Phase::Signing { until: 1000 };
        // Trusting; then Signing after the expiry, with --retire-old, and with --force.
        let cases = [
            (Behind::default(), [false, false, false, false]),
            (Behind { servers: one(), ..Behind::default() }, [true, true, true, true]),
            (Behind { offline_servers: one(), ..Behind::default() }, [true, true, true, false]),
            (Behind { nodes: one(), ..Behind::default() }, [false, false, true, true]),
            (Behind { offline_nodes: one(), ..Behind::default() }, [false, false, true, false]),
            (Behind { pods: one(), ..Behind::default() }, [false, true, true, false]),
        ];
        for (behind, expected) in cases {
            let found = [
                waits(Phase::Trusting, PLAIN, &behind, 1),
                waits(signing, PLAIN, &behind, 1001),
                waits(signing, EARLY, &behind, 1),
                waits(signing, FORCED, &behind, 1),
            ];
            assert_eq!(found, expected, "{behind:?}");
        }
        assert!(waits(signing, PLAIN, &Behind::default(), 1000));
        assert!(!waits(signing, FORCED, &Behind { nodes: one(), ..Behind::default() }, FORCED_GRACE));
    }
}
