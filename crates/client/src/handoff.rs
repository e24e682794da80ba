//! Lets informers reuse the objects that an API server in their process has decoded.
//!
//! The server offers each object before it tells its watchers. The informers' transforms run at once, and the results wait for the watch
//! event with the same key and revision. So the watch alone still decides what an informer sees, and in which order. An event without
//! such a result is decoded as usual.

use std::any::{Any, TypeId};
use std::collections::HashMap;
use std::sync::{Arc, Weak};

use parking_lot::RwLock;

/// Connects an API server to the informers of the clients that have it; see [`crate::Client::with_handoff`].
#[derive(Clone, Default)]
pub struct Handoff(Arc<RwLock<HashMap<TypeId, Receivers>>>);

/// Those that only borrow the object come first.
type Receivers = Vec<Weak<dyn Receiver>>;

pub(crate) trait Receiver: Send + Sync {
    fn kind(&self) -> TypeId;
    fn consumes(&self) -> bool;
    /// Returns the object unless it has consumed it.
    fn receive(&self, object: Box<dyn Any>, bytes: usize) -> Option<Box<dyn Any>>;
}

impl Handoff {
    /// `object` must have its resourceVersion, and `bytes` is the size of its message. Objects must come in revision order.
    pub fn offer(&self, object: Box<dyn Any>, bytes: usize) {
        let all = self.0.read();
        let mut receivers = all.get(&(*object).type_id()).into_iter().flatten().filter_map(Weak::upgrade);
        receivers.try_fold(object, |object, receiver| receiver.receive(object, bytes));
    }

    /// The handoff does not keep it alive.
    pub(crate) fn add(&self, receiver: Arc<dyn Receiver>) {
        let mut all = self.0.write();
        let receivers = all.entry(receiver.kind()).or_default();
        receivers.retain(|receiver| receiver.strong_count() > 0);
        receivers.insert(if receiver.consumes() { receivers.len() } else { 0 }, Arc::downgrade(&receiver));
    }
}
