//! Decides which queued workloads get quota and nodes, and which must return them, with Kueue's semantics.
//!
//! ```text
//!  queues, flavors, cohorts --set_*--> +--------+
//!  Jobs and bare Pods ---------set---> | Engine | --decide(nodes, now)--> Grant, Evict, Wait
//!                                      +--------+
//! ```
//!
//! The engine does no I/O and reads no clock. It is incremental: a change marks its queue, and `decide` looks only at the
//! cohorts of marked queues. docs/internals/queues.md describes the algorithms.

mod admit;
mod amount;
mod average;
mod awaited;
mod balance;
mod bookings;
mod candidates;
mod charge;
mod configure;
mod fit;
mod flavor_change;
mod grant;
mod interrupted;
mod kept;
mod layout;
mod ledger;
mod minima;
pub mod nodes;
mod notice;
mod pass;
mod preemption_record;
mod rank;
mod report;
mod reserve;
mod resource_quota;
mod restore;
mod room;
mod search;
mod spec;
mod state;
mod track;
mod unlisted;
mod unplaced;
mod victims;
mod workload;

pub use amount::{Amounts, Name, capacity_of, quantity};
pub use awaited::{Awaited, Running, creator_account, driver_account};
pub use candidates::{STUCK_AFTER_SECONDS, shrinks_from};
pub use charge::{ANNOTATION as CHARGE_ANNOTATION, Charge};
pub use interrupted::keeps_room_until;
pub use kept::{Kept, Phase, Timeout};
pub use ledger::{Counted, Directive, Issued, Ledger, Subject, Update};
pub use notice::{Notice, reason};
pub use preemption_record::{Allotment, PreemptionRecord, Revisions, VictimRecord};
pub use report::{Explanation, QueueReport, Shortage, Usage};
pub use resource_quota::{KeptRoom, PodCharge, counts_limit};
pub use spec::Ground;
pub use state::{Changed, Decision, Engine};
pub use workload::{Admitted, Id, Order, REQUEUED, Shape, Waiting, Workload};
