//! Charges the groups of one Txn to the quotas and slots that limit them.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::LazyLock;

use api::meta::Object as _;
use api::quantity::Quantity;
use api::quota::{self, Rejection, Usage};
use api::resources::{Amounts, add_amounts};
use api::status;
use apiserver_core::model::resource::{Part, Resource, Target, resource_of};
use apiserver_core::storage::cache::Caches;
use apiserver_core::storage::commit::{Condition, PreparedGroup};
use apiserver_core::storage::handles::cache_key;
use proto::core_v1::{Pod, ResourceQuota, ResourceQuotaSpec};

use super::ledger::{self, Ledger};
use super::namespace_condition;
use crate::registry::guards::{self, GUARDS, Slot};
use crate::registry::prepare::Prepared;
use crate::registry::{Ask, Effect, Refused, StatusError};

static QUOTAS: LazyLock<&'static Resource> = LazyLock::new(resource_of::<ResourceQuota>);
/// The name under which slots are added up.
const SLOTS: &str = "slots";

/// Amounts by guard key and quota name. The name is empty for slots.
type Sums = BTreeMap<(String, String), Amounts>;

/// What one group adds.
#[derive(Default)]
pub(in crate::registry) struct Charge {
    /// The guards of the limits that it adds to.
    pub guards: Vec<Condition>,
    /// The Namespaces whose quotas it was checked against.
    pub namespaces: Vec<Condition>,
    sums: Sums,
}

/// The quotas that limit one kind in one namespace, read once for the Txn.
struct Account {
    namespace: Condition,
    limits: Vec<Limit>,
}

struct Limit {
    name: String,
    spec: ResourceQuotaSpec,
    used: Amounts,
}

/// The state of one Txn.
pub(in crate::registry) struct Tally<'a> {
    caches: &'a Caches,
    ledger: &'a Ledger,
    /// The revision at which each guard was first read. All groups compare that one, and so does the group that rewrites it.
    revisions: HashMap<String, i64>,
    /// By guard key.
    accounts: HashMap<String, Account>,
    /// What the accepted groups add. Any of them may still fail, so what they remove is not deducted.
    accepted: Sums,
}

fn guard_key(target: Target<'_>) -> String {
    format!("{GUARDS}{}/{}", target.namespace, target.resource.info.resource)
}

/// Whether a write can add to some usage in a namespace that has a quota. Call it after admission has read the Namespace's revision,
/// which the write compares: a quota that this misses makes it conflict.
pub(in crate::registry) fn may_be_charged(caches: &Caches, ask: &Ask<'_>, effect: Effect) -> bool {
    let target = ask.target();
    let may_add = match ask {
        Ask::Create { .. } => target.resource.info.namespaced && !target.resource.expires,
        Ask::Update { part, .. } => {
            *part == Part::Main && effect == Effect::Stored && ledger::has_size(target.resource)
        }
        Ask::Delete { .. } => false,
    };
    may_add && caches.kind(&QUOTAS).any(target.namespace, |_| true)
}

fn deduct(amounts: &mut Amounts, less: &Amounts) {
    amounts.retain(|name, amount| {
        *amount = amount.minus(less.get(name).copied().unwrap_or(Quantity::ZERO));
        amount.signum() > 0
    });
}

impl<'a> Tally<'a> {
    pub fn new(caches: &'a Caches, ledger: &'a Ledger) -> Self {
        Tally { caches, ledger, revisions: HashMap::new(), accounts: HashMap::new(), accepted: Sums::new() }
    }

    /// Whether no accepted group adds anything.
    pub fn is_empty(&self) -> bool {
        self.accepted.is_empty()
    }

    /// Checks a group on top of the accepted ones.
    ///
    /// # Errors
    /// 403 for the first write that exceeds a quota, or the error of its slot.
    pub fn check(&mut self, asks: &[Ask<'_>], writes: &[Prepared]) -> Result<Charge, Refused> {
        let (mut charge, mut freed) = (Charge::default(), Sums::new());
        for (index, (ask, write)) in asks.iter().zip(writes).enumerate() {
            let refused = |error| Refused { error, index: i32::try_from(index).unwrap_or(i32::MAX) };
            write.slots.iter().try_for_each(|slot| self.take_slot(slot, &mut charge)).map_err(refused)?;
            let Some(guard) = self.open_account(ask, write) else { continue };
            let account = &self.accounts[&guard];
            if !charge.namespaces.contains(&account.namespace) {
                charge.namespaces.push(account.namespace.clone());
            }
            if account.limits.is_empty() {
                continue;
            }
            let old = self.stored_usage(ask).filter(|_| !matches!(ask, Ask::Create { .. }));
            let new = ledger::usage(&*write.object);
            for limit in account.limits.iter().filter(|limit| new.is_in(&limit.spec)) {
                let key = (guard.clone(), limit.name.clone());
                let mut used = limit.used.clone();
                [&self.accepted, &charge.sums]
                    .iter()
                    .filter_map(|sums| sums.get(&key))
                    .for_each(|more| add_amounts(&mut used, more));
                deduct(&mut used, freed.entry(key.clone()).or_insert_with(|| self.freed(&guard, limit, asks, writes)));
                let requested = limit
                    .check(write, &new, old.as_ref(), &used)
                    .map_err(|why| refused(forbidden(ask, write, &why)))?;
                if !requested.is_empty() {
                    add_amounts(charge.sums.entry(key).or_default(), &requested);
                }
            }
        }
        charge.guards = self.guards(&charge.sums);
        Ok(charge)
    }

    /// Counts a group that goes into the Txn.
    pub fn accept(&mut self, charge: &Charge) {
        for (key, amounts) in &charge.sums {
            add_amounts(self.accepted.entry(key.clone()).or_default(), amounts);
        }
    }

    /// The groups that end the Txn.
    pub fn bumps(&self) -> Vec<PreparedGroup> {
        self.guards(&self.accepted).into_iter().map(guards::bump).collect()
    }

    fn guards(&self, sums: &Sums) -> Vec<Condition> {
        let keys: BTreeSet<&String> = sums.keys().map(|(guard, _)| guard).collect();
        keys.into_iter().map(|key| Condition { key: key.clone(), revision: self.revisions[key] }).collect()
    }

    fn take_slot(&mut self, slot: &Slot, charge: &mut Charge) -> Result<(), StatusError> {
        self.revisions.entry(slot.guard.key.clone()).or_insert(slot.guard.revision);
        let key = (slot.guard.key.clone(), String::new());
        let sums = [&self.accepted, &charge.sums].map(|sums| sums.get(&key).map_or(0, |taken| taken[SLOTS].value()));
        if sums[0] + sums[1] >= i64::try_from(slot.free).unwrap_or(i64::MAX) {
            return Err(slot.full.clone());
        }
        add_amounts(charge.sums.entry(key).or_default(), &Amounts::from([(SLOTS.to_owned(), Quantity::whole(1))]));
        Ok(())
    }

    /// Returns the key of the write's account; `None` if no quota can apply.
    fn open_account(&mut self, ask: &Ask<'_>, write: &Prepared) -> Option<String> {
        if !write.may_be_charged {
            return None;
        }
        let target = ask.target();
        let caches = self.caches;
        let guard = guard_key(target);
        if self.accounts.contains_key(&guard) {
            return Some(guard);
        }
        // Both revisions are read before what they guard.
        self.revisions.insert(guard.clone(), caches.side.revision(&guard));
        let namespace = caches.kind(apiserver_core::model::strategy::namespaces()).get(target.namespace);
        let quotas = caches.kind(&QUOTAS).view(target.namespace, 0).objects;
        let limits = quotas.iter().filter_map(|quota| {
            let quota = quota.decode().downcast::<ResourceQuota>()?;
            let (name, spec) = (quota.name().to_owned(), quota.spec?);
            let limits_kind =
                spec.hard.keys().filter_map(|name| quota::kind_of(name)).any(|of| of == target.resource.info);
            limits_kind.then(|| Limit {
                name,
                used: self.ledger.used(caches, target.resource, target.namespace, &spec),
                spec,
            })
        });
        let account =
            Account { namespace: namespace_condition(target.namespace, namespace.as_ref()), limits: limits.collect() };
        self.accounts.insert(guard.clone(), account);
        Some(guard)
    }

    fn stored_usage(&self, ask: &Ask<'_>) -> Option<Usage> {
        let target = ask.target();
        self.caches.kind(target.resource).get(&cache_key(target)).map(|object| ledger::stored_usage(&object))
    }

    /// What the objects that the group removes have used. The group is atomic, so its own writes may have that.
    fn freed(&self, guard: &str, limit: &Limit, asks: &[Ask<'_>], writes: &[Prepared]) -> Amounts {
        let mut freed = Amounts::new();
        let removed = asks
            .iter()
            .zip(writes)
            .filter(|(ask, write)| write.effect == Effect::Removed && guard_key(ask.target()) == guard);
        for usage in removed.filter_map(|(ask, _)| self.stored_usage(ask)) {
            add_amounts(&mut freed, &usage.charged_to(&limit.spec));
        }
        freed
    }
}

impl Limit {
    /// Returns what the write adds on top of `used`.
    fn check(&self, write: &Prepared, new: &Usage, old: Option<&Usage>, used: &Amounts) -> Result<Amounts, Rejection> {
        let mut requested = new.charged_to(&self.spec);
        if let Some(old) = old.filter(|old| old.is_in(&self.spec)) {
            deduct(&mut requested, &old.charged_to(&self.spec));
        } else if let Some(Pod { spec: Some(spec), .. }) = write.object.downcast_ref::<Pod>() {
            quota::check_specified(&self.name, &self.spec, spec)?;
        }
        quota::check(&self.name, &self.spec, used, &requested)?;
        Ok(requested)
    }
}

fn forbidden(ask: &Ask<'_>, write: &Prepared, why: &Rejection) -> StatusError {
    // A generated name differs in each attempt, and each message would become a new event of the Job.
    let meta = write.object.metadata();
    let is_generated = matches!(ask, Ask::Create { .. }) && !meta.generate_name.is_empty();
    let name = if is_generated { &meta.generate_name } else { &meta.name };
    status::forbidden(ask.target().resource.info, name, &why.to_string()).because(why.diagnosis().causes)
}
