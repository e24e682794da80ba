//! What the Job controller keeps of a Pod that takes part in a rendezvous. See `api::rendezvous`.

use api::proto::core_v1::PodStatus;
use api::proto::meta_v1::ObjectMeta;
use api::rendezvous;

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PodRank {
    pub port: u16,
    /// Its annotation [`rendezvous::ADDRESS`].
    pub given_address: Option<String>,
    /// See [`rendezvous::offered_address`].
    pub offered_address: Option<String>,
}

impl PodRank {
    pub fn of(meta: &ObjectMeta, status: &PodStatus) -> Option<Box<PodRank>> {
        Some(Box::new(PodRank {
            port: rendezvous::port(meta)?,
            given_address: meta.annotations.get(rendezvous::ADDRESS).cloned(),
            offered_address: rendezvous::offered_address(status).map(str::to_owned),
        }))
    }
}
