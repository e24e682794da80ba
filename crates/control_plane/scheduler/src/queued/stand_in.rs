//! Stand-ins: Pods that are not stored, with which a queued workload is tried on the nodes before it has Pods.

use std::cmp::Reverse;
use std::collections::HashMap;
use std::sync::Arc;

use api::cause::Diagnosis;
use api::job_state::{CONTROLLER_UID, JOB_NAME};
use api::proto::core_v1::{Pod, PodGang, PodSpec, Volume};
use api::proto::kueue_v1beta2::ResourceFlavorSpec;
use api::proto::meta_v1::ObjectMeta;
use api::{priority, volumes};
use prost::Message;
use queueing::nodes::{Ask, Obstacle};
use queueing::{Phase, Shape};

use crate::gang::quorum::Quorum;
use crate::gang::{fit, topology};
use crate::model::class;
use crate::model::pod::{self, Gang, Lifetime, Pools, SeenPod, Stage, Uid};
use crate::pass::round::Round;
use crate::placement::volume_needs::{Blocked, VolumeNeeds};
use crate::placement::{diagnosis, filter};
use crate::state::cluster::{Cluster, NodeIndex};
use crate::state::pending::WaitingPod;

/// The labels in which otherwise equal Jobs differ. A shape has them without values.
const NAME_LABELS: [&str; 2] = [JOB_NAME, "job-name"];
const UID_LABELS: [&str; 2] = [CONTROLLER_UID, "controller-uid"];
/// The cache is emptied when it has this many workloads.
const CACHED_MAX: usize = 16_384;

/// Records in a shape what the scheduler needs to know of its Pods. `pod` is one of them as the API server would store it.
pub fn describe(shape: &mut Shape, pod: Pod) {
    shape.preempts_below = priority::may_preempt(&pod).then(|| priority::preemption_priority(&pod));
    let (ObjectMeta { namespace, mut labels, .. }, spec) =
        (pod.metadata.unwrap_or_default(), pod.spec.unwrap_or_default());
    (shape.needs_nodes, shape.pod_priority) = (pod::is_schedulable(&spec), spec.priority.unwrap_or_default());
    shape.never_preempts |= !shape.needs_nodes || spec.preemption_policy.as_deref() == Some(priority::NEVER);
    for key in NAME_LABELS.into_iter().chain(UID_LABELS) {
        labels.get_mut(key).into_iter().for_each(String::clear);
    }
    // The claim of an ephemeral volume is created after its Pod, and bound wherever that is placed.
    let is_claim = |volume: &Volume| !volumes::is_ephemeral(volume) && volumes::claim_name("", volume).is_some();
    let needs = class::needs(&spec);
    let spec = PodSpec {
        affinity: spec.affinity,
        topology_spread_constraints: spec.topology_spread_constraints,
        volumes: spec.volumes.into_iter().filter(is_claim).collect(),
        gang: spec.gang.map(|gang| PodGang { topology_key: gang.topology_key, ..Default::default() }),
        priority: spec.priority,
        priority_class_name: spec.priority_class_name,
        resolved_priority_class: spec.resolved_priority_class,
        termination_grace_period_seconds: spec.termination_grace_period_seconds,
        active_deadline_seconds: spec.active_deadline_seconds,
        ..needs
    };
    let metadata = Some(ObjectMeta { namespace, labels, ..Default::default() });
    shape.pod = Pod { metadata, spec: Some(spec), status: None }.encode_to_vec();
}

/// The gang of a workload's stand-ins, which owns their holds.
pub fn owner(workload: &str) -> Uid {
    format!("stand-in:{workload}").into()
}

/// The Pods of one workload in one combination of flavors.
#[derive(Debug, Clone)]
pub struct StandIn {
    pub pod: Arc<SeenPod>,
    shape: Arc<Shape>,
    flavors: Vec<Arc<ResourceFlavorSpec>>,
    /// How many must get nodes together when the workload starts at its smallest size.
    pub together: Result<usize, Obstacle>,
    /// The versions of the nodes and volumes for which that holds.
    versions: Option<(u64, u64)>,
}

#[derive(Debug, Default)]
pub struct StandIns {
    pools: Pools,
    cache: HashMap<Uid, Vec<StandIn>>,
}

impl StandIns {
    pub fn get(&mut self, ask: &Ask, round: &mut Round) -> StandIn {
        if self.cache.len() >= CACHED_MAX {
            self.cache.clear();
        }
        let known = self.cache.entry(Arc::clone(&ask.id)).or_default();
        known.retain(|it| Arc::ptr_eq(&it.shape, &ask.waiting.shape) && it.pod.lifetime.seconds == ask.time_limit);
        let position = known.iter().position(|it| it.flavors == ask.flavors).unwrap_or_else(|| {
            known.push(StandIn::new(ask, &mut self.pools));
            known.len() - 1
        });
        let (stand_in, cluster) = (&mut known[position], &mut *round.trial.cluster);
        cluster.learn(&stand_in.pod.class);
        let versions =
            (cluster.nodes_version, if stand_in.pod.class.claims.is_empty() { 0 } else { cluster.storage_version });
        if stand_in.versions.replace(versions) != Some(versions) {
            stand_in.together = stand_in.screen(ask, round);
        }
        stand_in.clone()
    }

    pub fn forget(&mut self, workload: &str) {
        self.cache.remove(workload);
    }
}

impl StandIn {
    fn new(ask: &Ask, pools: &mut Pools) -> StandIn {
        let mut pod = ask.waiting.shape.pod();
        let (meta, spec) = (pod.metadata.get_or_insert_default(), pod.spec.get_or_insert_default());
        for (keys, value) in [(NAME_LABELS, &ask.waiting.name), (UID_LABELS, &ask.id)] {
            keys.into_iter().for_each(|key| meta.labels.get_mut(key).into_iter().for_each(|it| it.push_str(value)));
        }
        for flavor in &ask.flavors {
            spec.node_selector.extend(flavor.node_labels.clone());
            spec.tolerations.extend_from_slice(&flavor.tolerations);
        }
        let pod = SeenPod {
            uid: Arc::clone(&ask.id),
            stage: Stage::StandIn(Phase::Reserved),
            workload: Some(Arc::clone(&ask.id)),
            name: (*ask.waiting.name).into(),
            creator: ask.waiting.shape.creator.clone(),
            created: ask.waiting.since,
            lifetime: Lifetime { seconds: ask.time_limit, deadline: None },
            may_preempt: false,
            ..SeenPod::of(&pod, pools)
        };
        let (shape, flavors) = (Arc::clone(&ask.waiting.shape), ask.flavors.clone());
        StandIn { pod: Arc::new(pod), shape, flavors, together: Ok(1), versions: None }
    }

    /// How many Pods must get nodes for the workload to start with `count`.
    pub fn needed(&self, count: i32) -> Option<usize> {
        let together = *self.together.as_ref().ok()?;
        if count == self.shape.min_count { Some(together) } else { usize::try_from(count).ok() }
    }

    /// Any number of its Pods, as a gang of `min_count`.
    pub fn pods(&self, ask: &Ask, min_count: usize, round: &Round) -> impl Iterator<Item = WaitingPod> + use<> {
        let (pod, key) = (Arc::clone(&self.pod), owner(&ask.id));
        let reserving = round.pending.gang_queue(&key).and_then(|queue| round.pending.head(queue));
        let rank = reserving.map_or((Reverse(pod.priority), ask.since.timestamp(), u64::MAX), |head| head.rank);
        let gang = Arc::new(Gang { key, min_count, topology_key: self.topology_key(), preempt_together: false });
        let concerns = round.trial.census().concerns(&pod.marks);
        (0..u32::MAX).map(move |number| {
            let (uid, gang) = (format!("{}:{number}", gang.key).into(), Some(Arc::clone(&gang)));
            WaitingPod::new(Arc::new(SeenPod { uid, gang, ..SeenPod::clone(&pod) }), rank, Arc::clone(&concerns))
        })
    }

    /// It has the key of the workload's real gang, whose running Pods fix the topology domain.
    pub fn quorum(&self, ask: &Ask, count: usize, round: &Round) -> Quorum {
        let (key, topology_key) = (api::meta::key_of(self.pod.namespace(), &ask.id).into(), self.topology_key());
        let pods = self.pods(ask, count, round).take(count).collect();
        Quorum { key, pods, count, bound: 0, min_count: count, is_starting: false, topology_key }
    }

    fn topology_key(&self) -> String {
        self.pod.gang.as_ref().map(|gang| gang.topology_key.clone()).unwrap_or_default()
    }

    /// Why so many Pods do not fit now.
    pub fn explain(&self, ask: &Ask, count: usize, round: &mut Round) -> Diagnosis {
        let (quorum, start) = (self.quorum(ask, count, round), round.trial.savepoint());
        let text = if count == 1 && quorum.topology_key.is_empty() {
            round.trial.explain(&quorum.pods[0]).map(|text| text.and(round.trial.describe_claims(&quorum.pods[0])))
        } else {
            let text = fit::place(&mut round.trial, &quorum).err().and_then(|misfit| misfit.why);
            text.map(|text| {
                let text = Arc::unwrap_or_clone(text);
                if self.shape.together > 0 { text } else { text.reworded(|it| it.replace(" of the gang fit", " fit")) }
            })
        };
        round.trial.rollback(start);
        let why = text.unwrap_or_else(|| "its volumes are being bound.".into());
        let reserver = quorum.pods.first().and_then(|pod| round.trial.describe_reserver(pod, &why));
        why.and(reserver.unwrap_or_default())
    }

    /// Compares the workload with empty nodes.
    fn screen(&self, ask: &Ask, round: &mut Round) -> Result<usize, Obstacle> {
        let Shape { together, min_count, count, is_array, .. } = *self.shape;
        let all = usize::try_from(if together > 0 { together } else { min_count }).unwrap_or(1);

        let (cluster, class) = (&*round.trial, &self.pod.class);
        let (volumes, has_claims) = (VolumeNeeds::of(&class.claims, cluster), !class.claims.is_empty());
        if let Err(Blocked::Because(problem)) = &volumes {
            let why = diagnosis::everywhere(problem.clone(), cluster);
            return Err(Obstacle { why, never_fits: false, is_temporary: false, has_claims });
        }
        let is_usable = |index: &NodeIndex, now: bool| {
            let node = cluster.node(*index);
            node.offer.as_ref().is_some_and(|offer| {
                volumes.iter().all(|volumes| volumes.are_reachable(&node.name, offer))
                    && (!now || filter::admits(class, &node.name, offer).is_ok())
                    && !(now && filter::outlasts(&self.pod, node, round.now))
            })
        };
        let domains = topology::domains(cluster, &self.quorum(ask, all.min(2), round));
        let takes_one = |node| is_usable(&node, true) && diagnosis::capacity(&self.pod, &[node], cluster) > 0;
        if all == 1 && domains.is_none() && all_nodes(cluster).any(takes_one) {
            return Ok(1);
        }
        let domains = domains.unwrap_or_else(|| vec![all_nodes(cluster).collect()]);
        let mut claims = class.claims.iter().filter_map(|used| cluster.storage().claim(&used.key));
        let most = if claims.any(|claim| volumes::sharing(claim) == volumes::Sharing::OnePod) { 1 } else { usize::MAX };
        let capacity = |now: bool| {
            let usable =
                domains.iter().map(|nodes| Vec::from_iter(nodes.iter().copied().filter(|it| is_usable(it, now))));
            usable.map(|nodes| diagnosis::capacity(&self.pod, &nodes, cluster)).max().unwrap_or_default().min(most)
        };
        // A Job that has not asked for its Pods to start together runs in waves if they never could.
        let least = if together == 0 && min_count == count && !is_array && capacity(false) < all { 1 } else { all };
        if capacity(true) >= least {
            return Ok(least);
        }
        let is_temporary = capacity(false) >= least || !diagnosis::is_known(cluster);
        let closing = cluster.offers().filter(|(_, node, _)| filter::outlasts(&self.pod, node, round.now)).count();
        let (mut why, reason) = (self.explain(ask, least, round), filter::PLANNED_CORDON);
        // Busy nodes report only what they lack.
        if is_temporary && closing > 0 && !why.has(api::cause::CauseType::Cordoned) {
            why = why.and(Diagnosis::new(format!("{closing} {reason}."), reason.cause(closing)));
        }
        Err(Obstacle { why, never_fits: !is_temporary, is_temporary, has_claims })
    }
}

fn all_nodes(cluster: &Cluster) -> impl Iterator<Item = NodeIndex> {
    cluster.offers().map(|(index, ..)| index)
}
