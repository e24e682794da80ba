//! Applies changes of queues, flavors, cohorts and namespaces. Such a change rebuilds the pools that it affects.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use api::cause::{CauseType, Diagnosis};
use api::meta::{Object, key_of, split_key};
use api::proto::kueue_v1beta2::{ClusterQueue, Cohort, LocalQueue, ResourceFlavor};
use api::queue::StopPolicy;
use api::queue_policy::QueuePolicy;

use crate::amount::{self, Amounts, Name, Totals};
use crate::average::Average;
use crate::layout::{self, Layout};
use crate::notice::{Notice, reason};
use crate::spec::{GroupSpec, LocalSpec, QueueSpec};
use crate::state::{Engine, Holder, PoolId};
use crate::workload::Id;

impl Engine {
    pub fn set_cluster_queue(&mut self, name: &str, queue: Option<&ClusterQueue>) {
        let spec = queue.map(QueueSpec::of);
        let is_new = !self.queues.get(name).is_some_and(|known| known.exists);
        if let Some(stored) =
            queue.and_then(|queue| queue.status.as_ref()?.remembered_usage.as_ref()).filter(|_| is_new)
        {
            let ((queue, _), since) = (self.queue_mut(&name.into()), api::time::opt(&stored.time));
            queue.average = Average::restored(stored.share, since);
            for user in &stored.users {
                queue.users.entry(user.name.as_str().into()).or_default().average =
                    Average::restored(user.share, since);
            }
        }
        if self.queues.get(name).filter(|known| known.exists).map(|known| &known.spec) == spec.as_ref() {
            self.new_specs.remove(name);
        } else {
            self.new_specs.insert(name.into(), spec);
        }
    }

    pub fn set_cohort(&mut self, name: &str, cohort: Option<&Cohort>) {
        let specs = cohort.and_then(|cohort| cohort.spec.as_ref()).into_iter();
        let groups: Vec<GroupSpec> = specs.flat_map(|spec| &spec.resource_groups).map(GroupSpec::of).collect();
        let half_life = cohort.and_then(|cohort| QueuePolicy::of(cohort.meta()).half_life);
        let before = self.half_lives.remove(name);
        self.half_lives.extend(half_life.map(|seconds| (name.into(), seconds)));
        if self.cohorts.remove(name).unwrap_or_default() != groups || before != half_life {
            self.stale_pools.insert(PoolId::Cohort(name.into()));
        }
        if !groups.is_empty() {
            self.cohorts.insert(name.into(), groups);
        }
    }

    pub fn set_flavor(&mut self, name: &str, flavor: Option<&ResourceFlavor>) {
        let spec = flavor.map(|flavor| Arc::new(flavor.spec.clone().unwrap_or_default()));
        if self.flavors.remove(name) != spec {
            let uses = |layout: &Layout| layout.quotas.iter().any(|(slot, _)| &*slot.flavor == name);
            let users = self.queues.values().filter(|queue| uses(&queue.layout));
            self.stale_pools.extend(users.map(|queue| queue.pool.clone()));
        }
        self.flavors.extend(spec.map(|spec| (name.into(), spec)));
    }

    /// The sum of [`crate::capacity_of`] over all nodes.
    pub fn set_capacity(&mut self, mut capacity: Amounts) {
        capacity.retain(|_, amount| *amount > 0);
        if self.capacity != capacity {
            self.capacity = capacity;
            self.stale_pools.extend(self.capacity_pools.iter().cloned());
        }
    }

    pub fn set_namespace(&mut self, name: &str, labels: Option<&BTreeMap<String, String>>) {
        if self.namespaces.get(name) == labels {
            return;
        }
        self.namespaces.remove(name);
        self.namespaces.extend(labels.map(|labels| (name.into(), labels.clone())));
        for key in self.locals_in(name).map(|(key, _)| key.clone()).collect::<Vec<Name>>() {
            self.withdraw_classes(&key);
            self.offer_classes(&key);
        }
    }

    pub fn set_local_queue(&mut self, namespace: &str, name: &str, queue: Option<&LocalQueue>) {
        let (key, spec) = (Name::from(key_of(namespace, name)), queue.map(LocalSpec::of));
        if self.locals.get(&key).and_then(|known| known.spec.as_ref()) == spec.as_ref() {
            return;
        }
        self.withdraw_classes(&key);
        self.touch_local(&key);
        if let Some(old) = self.local_mut(&key).spec.take() {
            self.queue_mut(&old.cluster_queue).0.locals.remove(&key);
            self.unused.cluster_queues.insert(old.cluster_queue);
        }
        if let Some(new) = &spec {
            self.queue_mut(&new.cluster_queue).0.locals.insert(key.clone());
        }
        self.local_mut(&key).spec = spec;
        self.offer_classes(&key);
        for id in self.locals[&key].holders.clone() {
            self.drain(&id);
        }
    }

    /// Whether any ClusterQueue exists.
    pub fn has_queues(&mut self) -> bool {
        self.refresh();
        self.queues.values().any(|queue| queue.exists)
    }

    /// Applies the changes of the configuration. `set` and `decide` call it.
    pub fn refresh(&mut self) {
        if self.new_specs.is_empty() && self.stale_pools.is_empty() {
            return;
        }
        let (specs, mut pools) = (std::mem::take(&mut self.new_specs), std::mem::take(&mut self.stale_pools));
        for (name, spec) in &specs {
            pools.insert(self.queue_mut(name).0.pool.clone());
            pools.insert(spec.as_ref().map_or_else(|| PoolId::Queue(name.clone()), |spec| PoolId::of(name, spec)));
        }
        let members = pools.iter().filter_map(|id| self.pools.get(id)).flat_map(|pool| &pool.members);
        let members: BTreeSet<Name> = members.cloned().collect();
        let holders: Vec<(Id, Holder)> = members.iter().flat_map(|name| self.unload(name)).collect();
        for (name, spec) in specs {
            let (queue, pool) = self.queue_mut(&name);
            pool.members.remove(&name);
            (queue.exists, queue.spec) = (spec.is_some(), spec.unwrap_or_default());
            queue.pool = PoolId::of(&name, &queue.spec);
            if !queue.spec.policy.fair_users {
                queue.users.clear();
            }
            self.queue_mut(&name).1.members.insert(name.clone());
            self.unused.cluster_queues.insert(name);
        }
        pools.iter().for_each(|id| self.lay_out(id));
        holders.into_iter().for_each(|(id, holder)| self.link(id, holder));
        for name in members {
            self.queues[&name].locals.clone().iter().for_each(|key| self.offer_classes(key));
            self.changed.cluster_queues.insert(name.clone());
            self.dirty.insert(name);
        }
    }

    /// Takes a queue's workloads out of its pool, and returns the admitted ones.
    fn unload(&mut self, name: &Name) -> Vec<(Id, Holder)> {
        self.queues[name].locals.clone().iter().for_each(|key| self.withdraw_classes(key));
        self.leave_line(name);
        // Their flavors are indices into the old layout. The next round books them again.
        self.kept.take_if(crate::Phase::Vacated, |_, kept| kept.room.fit.queue == *name);
        let ids: Vec<Id> = self.queues[name].holders.iter().map(|(_, id)| id.clone()).collect();
        ids.into_iter().filter_map(|id| self.unlink(&id).map(|holder| (id, holder))).collect()
    }

    /// Computes the quotas of a pool and of its members, which must be unloaded.
    fn lay_out(&mut self, id: &PoolId) {
        self.capacity_pools.remove(id);
        let members = self.pools.get(id).map(|pool| pool.members.clone()).unwrap_or_default();
        if members.is_empty() {
            self.pools.remove(id);
            return;
        }
        // A member's limit on its number of Jobs or Pods is not quota that the others depend on.
        let mut listed: Vec<GroupSpec> =
            members.iter().flat_map(|name| &self.queues[name].spec.groups).cloned().collect();
        listed.retain_mut(|group| {
            group.resources.retain(|name| !amount::is_computed(name));
            !group.resources.is_empty()
        });
        let own_half_life = if let PoolId::Cohort(name) = id { self.half_lives.get(name).copied() } else { None };
        let half_life =
            own_half_life.or(members.iter().filter_map(|name| self.queues[name].spec.policy.half_life).max());
        let own = match id {
            PoolId::Queue(_) => Vec::new(),
            PoolId::Cohort(name) => match self.cohorts.get(name) {
                Some(groups) => groups.clone(),
                None if !listed.is_empty() || members.iter().all(|name| !self.queues[name].spec.groups.is_empty()) => {
                    Vec::new()
                }
                None => {
                    self.capacity_pools.insert(id.clone());
                    vec![layout::capacity_group(&self.capacity)]
                }
            },
        };
        let all = layout::merge(own.iter().chain(&listed));
        let has_owners = matches!(id, PoolId::Cohort(_)) && !listed.is_empty();
        let resources = BTreeSet::from_iter(all.iter().filter(|_| has_owners).flat_map(|it| it.resources.clone()));
        let (mut quota, mut has_guarantees) = (Totals::default(), false);
        let cohort = Layout::new(&QueueSpec { groups: own.clone(), ..Default::default() }, &[], true);
        cohort.quotas.iter().for_each(|(slot, it)| quota.add(slot, it.limits.nominal));
        for name in &members {
            let inactive = self.why_inactive(name);
            let (queue, _) = self.queue_mut(name);
            // A queue that lists nothing borrows whatever its cohort has.
            let shared = if queue.spec.groups.is_empty() { &all } else { &own };
            queue.layout = Layout::new(&queue.spec, shared, inactive.is_none());
            queue.layout.cohort_resources = resources.clone();
            for (slot, it) in &queue.layout.quotas {
                quota.add(slot, it.limits.nominal - it.guaranteed);
                has_guarantees |= it.guaranteed > 0 && inactive.is_none();
            }
            queue.inactive = inactive;
        }
        let pool = self.pool_mut(id);
        pool.lendable.clear();
        pool.half_life = half_life;
        quota.iter().for_each(|(slot, amount)| *pool.lendable.entry(slot.resource.clone()).or_default() += amount);
        (pool.quota, pool.has_guarantees, pool.is_freed) = (quota, has_guarantees, true);
    }

    fn why_inactive(&self, name: &Name) -> Option<Arc<Notice>> {
        let spec = &self.queues[name].spec;
        let flavors = spec.groups.iter().flat_map(|group| &group.flavors).map(|(flavor, _)| &**flavor);
        let missing: Vec<&str> = flavors.filter(|flavor| !self.flavors.contains_key(*flavor)).collect();
        let (reason, problem) = if spec.deleting {
            (reason::TERMINATING, "is being deleted".to_owned())
        } else if spec.stop != StopPolicy::None {
            (reason::STOPPED, "is held".to_owned())
        } else if !missing.is_empty() {
            (reason::FLAVOR_NOT_FOUND, format!("lists a ResourceFlavor that does not exist: {}", missing.join(", ")))
        } else {
            return None;
        };
        let causes = missing
            .first()
            .filter(|_| reason == reason::FLAVOR_NOT_FOUND)
            .map(|it| CauseType::FlavorMissing.named(*it));
        Some(Notice::new(
            reason,
            Diagnosis { message: format!("ClusterQueue {name} {problem}"), causes: Vec::from_iter(causes) },
        ))
    }

    /// Takes the waiting workloads of a LocalQueue out of its ClusterQueue.
    fn withdraw_classes(&mut self, key: &Name) {
        self.end_namespace_reservation(split_key(key).0);
        if let Some(spec) = self.local_mut(key).spec.clone() {
            self.clear_reserver(&spec.cluster_queue);
            let promised = self.promised(&spec.cluster_queue);
            let own = promised.filter(|id| self.waiting[*id].shape.local_queue == *key);
            own.cloned().collect::<Vec<Id>>().iter().for_each(|id| self.requeue(id));
        }
        let mut classes = std::mem::take(&mut self.local_mut(key).classes);
        for class in classes.values_mut() {
            self.list(class, -1);
            class.fit = None;
        }
        self.local_mut(key).classes = classes;
    }

    /// Evaluates them again and puts them back.
    fn offer_classes(&mut self, key: &Name) {
        let mut classes = std::mem::take(&mut self.local_mut(key).classes);
        for (shape, class) in &mut classes {
            let (fit, notice) = self.evaluate(shape);
            self.offer(class, fit, notice);
            if self.parked.contains_key(shape) {
                self.seen.nodes = u64::MAX;
            }
        }
        self.local_mut(key).classes = classes;
        self.touch_local(key);
    }
}
