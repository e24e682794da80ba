//! The Pods that run here, for who looks after the node as a whole. Each has a seat, by which its worker hears that it has to go.

use std::collections::HashMap;
use std::sync::Arc;

use parking_lot::Mutex;
use proto::core_v1::Pod;
use tokio::sync::oneshot;

#[derive(Default)]
pub struct Residents {
    /// By uid.
    pods: Mutex<HashMap<String, Resident>>,
}

/// What a Pod is told that has to go.
pub struct Notice {
    pub why: String,
    pub blame: Blame,
}

/// Why a Pod has to go.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Blame {
    /// It has written more than one of its limits or claims allows.
    Pod,
    /// It has done nothing that it may not, but may have caused the node's trouble.
    Node,
    /// Other data than its own has filled the disk.
    Others,
}

struct Resident {
    pod: Arc<Pod>,
    /// `None`: it has been told already.
    tell: Option<oneshot::Sender<Notice>>,
}

/// Held by a Pod's worker until the Pod has ended.
pub struct Seat {
    residents: Arc<Residents>,
    uid: String,
    /// `None`: it has been told.
    told: Option<oneshot::Receiver<Notice>>,
}

impl Residents {
    pub fn take_in(self: &Arc<Self>, uid: &str, pod: &Pod) -> Seat {
        let (tell, told) = oneshot::channel();
        self.pods.lock().insert(uid.to_owned(), Resident { pod: Arc::new(pod.clone()), tell: Some(tell) });
        Seat { residents: self.clone(), uid: uid.to_owned(), told: Some(told) }
    }

    /// Those that have not been told to go, with their uids.
    pub fn staying(&self) -> Vec<(String, Arc<Pod>)> {
        let pods = self.pods.lock();
        let staying = pods.iter().filter(|(_, resident)| resident.tell.is_some());
        staying.map(|(uid, resident)| (uid.clone(), resident.pod.clone())).collect()
    }

    pub fn is_here(&self, uid: &str) -> bool {
        self.pods.lock().contains_key(uid)
    }

    /// Tells a Pod to go.
    pub fn turn_out(&self, uid: &str, notice: Notice) {
        if let Some(tell) = self.pods.lock().get_mut(uid).and_then(|resident| resident.tell.take()) {
            // A worker that has just ended needs no word.
            let _ = tell.send(notice);
        }
    }
}

impl Seat {
    /// Stops being a candidate for eviction.
    pub fn withdraw(&self) {
        if let Some(resident) = self.residents.pods.lock().get_mut(&self.uid) {
            resident.tell = None;
        }
    }

    /// Comes when the Pod has to go, and only once. Cancel-safe.
    pub async fn notice(&mut self) -> Notice {
        if let Some(told) = &mut self.told {
            let notice = told.await;
            self.told = None;
            if let Ok(notice) = notice {
                return notice;
            }
        }
        std::future::pending().await
    }
}

impl Drop for Seat {
    fn drop(&mut self) {
        self.residents.pods.lock().remove(&self.uid);
    }
}
