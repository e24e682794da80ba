//! Raising and clearing alarms.
//!
//! | alarm | scope | raised when | cleared when |
//! |---|---|---|---|
//! | LOWDISK | one member, not replicated | its disk is nearly full | there is space again |
//! | NOSPACE | replicated | the quota is reached, or no quorum has disk space | there is space again |
//! | CORRUPT | replicated | a member's content differs ([`crate::integrity`]) | that member is removed |

mod decide;
mod reclaim;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use proto::etcdserverpb::alarm_request::AlarmAction;
use proto::etcdserverpb::{AlarmRequest, AlarmType};
use proto::raftsman_store_v1::command::Action;
use tokio::time::{Instant, sleep};

use self::decide::{Alarm, Observed, Origin};
use crate::services::Context;

const INTERVAL: Duration = Duration::from_millis(250);
/// Pause after an attempt to hand over leadership, and after an error.
const RETRY_PAUSE: Duration = Duration::from_secs(5);

/// Keeps the alarms true for as long as it is polled.
pub async fn run(context: &Arc<Context>) {
    // Separate loops, because the disk must be watched while a proposal waits for a leader.
    tokio::join!(watch_disk(context), reconcile(context), yield_leadership(context), reclaim::run(context));
}

async fn watch_disk(context: &Arc<Context>) {
    loop {
        let shared = context.clone();
        if let Ok(Err(error)) = threads::blocking(move || shared.quota.check_disk()).await {
            tracing::warn!("cannot check the free disk space: {error}");
            sleep(RETRY_PAUSE).await;
        }
        sleep(INTERVAL).await;
    }
}

fn own_alarm(context: &Context) -> Alarm {
    (context.node.id(), AlarmType::Nospace as i32)
}

async fn is_over_quota(context: &Context) -> bool {
    let alarmed = context.view.shared().group.read().alarms.contains(&own_alarm(context));
    let view = context.view.clone();
    let sizes = threads::blocking(move || view.disk().sizes()).await;
    sizes.is_ok_and(|(total, _)| context.quota.is_exceeded(total.max(0) as u64, alarmed))
}

async fn observe(context: &Context) -> Observed {
    let over_quota = is_over_quota(context).await;
    let published = context.view.shared().group.read().published.keys().copied().collect();
    Observed {
        own: context.node.id(),
        members: context.node.members().iter().map(|member| (member.id, !member.learner)).collect(),
        published,
        reports: context.peers.get(),
        over_quota,
        low_disk: context.quota.is_low(),
        last_reserve: context.quota.has_released_ballast(),
    }
}

async fn reconcile(context: &Context) {
    let own = own_alarm(context);
    // An alarm that is found after the start was raised by an earlier run.
    let mut origin = Origin::Member;
    let started = Instant::now();
    let mut without_cause: BTreeMap<Alarm, Instant> = BTreeMap::new();
    // A member that is behind would judge old alarms by an old membership.
    while context.node.read_barrier().await.is_err() {
        sleep(INTERVAL).await;
    }
    loop {
        // Read before the observation, so that an alarm is never judged by an observation older than itself.
        let raised = context.view.shared().group.read().alarms.clone();
        let observed = observe(context).await;
        origin = origin.next(observed.no_space().is_some(), raised.contains(&own), started.elapsed());
        let automatic = origin != Origin::Client;
        if let Some(cause) = observed.no_space().filter(|_| !raised.contains(&own))
            && propose(context, AlarmAction::Activate, own).await
        {
            tracing::error!("alarm NOSPACE: {cause}; new data is rejected until there is space again");
        }
        without_cause.retain(|alarm, _| raised.contains(alarm) && observed.hold(*alarm, automatic).is_some());
        for alarm in raised {
            let Some(hold) = observed.hold(alarm, automatic) else { continue };
            if without_cause.entry(alarm).or_insert_with(Instant::now).elapsed() >= hold
                && is_current(context, &observed).await
                && propose(context, AlarmAction::Deactivate, alarm).await
            {
                without_cause.remove(&alarm);
                let name = AlarmType::try_from(alarm.1).unwrap_or_default().as_str_name();
                tracing::info!("alarm {name} of member {:x} has cleared", alarm.0);
            }
        }
        sleep(INTERVAL).await;
    }
}

/// Whether the observed membership is still that of the cluster.
async fn is_current(context: &Context, observed: &Observed) -> bool {
    context.node.read_barrier().await.is_ok()
        && context.node.members().iter().all(|member| observed.members.contains_key(&member.id))
}

async fn propose(context: &Context, action: AlarmAction, (member_id, alarm): Alarm) -> bool {
    let request = AlarmRequest { action: action as i32, member_id, alarm };
    let proposed = context.node.propose(Action::Alarm(request)).await;
    proposed.inspect_err(|error| tracing::warn!("cannot update an alarm, retrying: {error}")).is_ok()
}

/// A leader whose disk fills up stops at its next write, and that costs an election. So it hands over before.
async fn yield_leadership(context: &Context) {
    loop {
        sleep(INTERVAL).await;
        if !context.quota.is_low() || !context.node.leads() {
            continue;
        }
        let observed = observe(context).await;
        if let Some(to) = context.node.heirs().into_iter().find(|id| observed.is_better_leader(*id)) {
            match context.node.transfer_leader(to).await {
                Ok(()) => {
                    tracing::warn!("transferred leadership to member {to:x} because this member's disk is nearly full")
                }
                Err(error) => tracing::warn!("cannot transfer leadership to member {to:x}: {error}"),
            }
            sleep(RETRY_PAUSE).await;
        }
    }
}
