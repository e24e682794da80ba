//! The credentials that were used on this server since it last wrote that to the store.

use std::collections::BTreeMap;
use std::sync::Arc;

use parking_lot::Mutex;

use super::Certificate;
use crate::model::context::Identity;

/// Bounds the memory while the store takes no writes.
const PENDING_MAX: usize = 50_000;

#[derive(Clone)]
pub struct Use {
    pub identity: Arc<Identity>,
    pub certificate: Option<Arc<Certificate>>,
    /// In Unix seconds.
    pub time: i64,
}

/// By the ID of the session, or else of the credential.
#[derive(Default)]
pub struct Uses(Mutex<BTreeMap<String, Use>>);

impl Uses {
    /// `certificate` counts only if the identity comes from it.
    pub fn note(&self, identity: &Arc<Identity>, certificate: Option<&Arc<Certificate>>, time: i64) {
        let proof = &identity.proof;
        let id = match &proof.session {
            session if !session.is_empty() => session,
            _ if proof.listed.is_empty() => return,
            _ => &proof.id,
        };
        let mut pending = self.0.lock();
        if let Some(known) = pending.get_mut(id) {
            known.time = time;
        } else if pending.len() < PENDING_MAX {
            let certificate = certificate.filter(|shown| shown.identity.proof.id == proof.id).cloned();
            pending.insert(id.clone(), Use { identity: identity.clone(), certificate, time });
        }
    }

    pub fn pending(&self) -> BTreeMap<String, Use> {
        self.0.lock().clone()
    }

    /// Forgets the uses that are stored, but not those that came meanwhile.
    pub fn remove(&self, stored: &BTreeMap<String, Use>) {
        self.0.lock().retain(|id, one| stored.get(id).is_none_or(|old| old.time != one.time));
    }
}
