//! What a kind is: its names, and all that differs between kinds.

use std::collections::HashSet;
use std::fmt::Debug;

use proto::{Root, RootList};
use serde_json::Value;

pub use crate::kinds::{ALL, EVENT_V1};

use crate::columns::{self, Column};
use crate::field::Errors;
use crate::meta::Object;
use crate::time::Instant;
use crate::validate::{self, Name};

/// The names of one kind, and what else can be said of it without an object.
#[derive(Debug, PartialEq, Eq)]
pub struct KindInfo {
    /// API group; empty for core.
    pub group: &'static str,
    /// API version.
    pub version: &'static str,
    /// The kind: `Job`.
    pub kind: &'static str,
    /// Plural lower-case name, as in URLs and stored keys: `jobs`.
    pub resource: &'static str,
    /// What people may type instead: `po`.
    pub short_names: &'static [&'static str],
    /// Groups of resources, such as `all`.
    pub categories: &'static [&'static str],
    /// Whether objects lie in a namespace.
    pub namespaced: bool,
    /// Whether there is a subresource `status`.
    pub status: bool,
    /// The other subresources.
    pub subresources: &'static [Subresource],
    /// The fields beyond name and namespace by which objects can be selected.
    pub fields: &'static [&'static str],
    /// The columns of kubectl's tables.
    pub columns: &'static [Column],
    /// What the agents of nodes may do with it; nothing, where it is empty.
    pub agents: &'static [Right],
    /// What a REST DELETE returns when it removes the object at once.
    pub delete_response: DeleteResponse,
    /// Whether a REST PUT creates an object that does not exist. Kubernetes chooses it for each kind.
    pub create_on_update: bool,
}

/// The body of the response to a DELETE that has removed the object. Kubernetes chooses it for each kind.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DeleteResponse {
    /// A Status that names the object.
    Status,
    /// The object as it was stored.
    Stored,
    /// The object with its deletionTimestamp, for kinds that always pass through a terminating state.
    Terminating,
}

/// What the agent of a node may do with objects of a kind.
#[derive(Debug, PartialEq, Eq)]
pub struct Right {
    /// The subresource; empty for the object itself.
    pub subresource: &'static str,
    /// What it may do.
    pub verbs: &'static [&'static str],
    /// With which objects.
    pub objects: Objects,
}

/// The objects for which a [`Right`] holds.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Objects {
    /// All.
    All,
    /// Those that belong to the agent's node: its Pods, what they refer to, the events that it told.
    OfNode,
    /// The one that has the name of the node, in this namespace; the namespace is empty for kinds that have none.
    Named(&'static str),
}

/// What can be done with an object beyond reading and writing it: `pods/log`.
#[derive(Debug, PartialEq, Eq)]
pub struct Subresource {
    /// Its name: `log`.
    pub name: &'static str,
    /// Group and version of what is sent or answered, where they are not the kind's own.
    pub group_version: Option<(&'static str, &'static str)>,
    /// The kind of what is sent or answered.
    pub kind: &'static str,
    /// The verbs that it knows.
    pub verbs: &'static [&'static str],
}

impl KindInfo {
    /// What most kinds of the core group have in common; each names the rest.
    pub const CORE: KindInfo = KindInfo {
        group: "",
        version: "v1",
        kind: "",
        resource: "",
        short_names: &[],
        categories: &[],
        namespaced: true,
        status: false,
        subresources: &[],
        fields: &[],
        columns: &[columns::NAME, columns::AGE],
        agents: &[],
        delete_response: DeleteResponse::Status,
        create_on_update: false,
    };

    /// `batch/v1`; `v1` for core.
    pub fn api_version(&self) -> String {
        if self.group.is_empty() { self.version.to_string() } else { format!("{}/{}", self.group, self.version) }
    }

    /// `jobs.batch`; `pods` for core.
    pub fn group_resource(&self) -> String {
        if self.group.is_empty() { self.resource.to_string() } else { format!("{}.{}", self.resource, self.group) }
    }

    /// Lower-case name of one: `job`.
    pub fn singular(&self) -> String {
        self.kind.to_lowercase()
    }
}

/// A message of `proto` that is stored and served as an object of its own, with all that is particular to its kind. Each kind
/// implements it in a file or folder of [`crate::kinds`]. What it leaves out is as for most kinds: nothing to do.
///
/// The way of an object into the store:
///
/// ```text
///  create   set_defaults         prepare_create   validate(None)        complete
///  update   prepare_update(old)  set_defaults     note_change      validate(Some(old))
///  status   prepare_status(old)                   validate_status(old)
/// ```
pub trait Kind: Root + Debug {
    /// Its names.
    const INFO: &'static KindInfo;
    /// The message of a list of them.
    type List: RootList<Item = Self>;
    /// Which names its objects may have.
    const NAMES: Name = Name::Subdomain;
    /// Its objects go by themselves after an hour.
    const EXPIRES: bool = false;
    /// Its message is metadata, spec and status, and what is written of the other two does not depend on the spec. So the spec
    /// need not be read then.
    const SPEC_APART: bool = false;
    /// A delete that doesn't say what becomes of dependents leaves them.
    const LEAVES_DEPENDENTS: bool = false;

    /// Fills in what a manifest leaves out. Done twice, it changes nothing more.
    fn set_defaults(&mut self) {}
    /// What the server sets in a new object. Name, uid and creationTimestamp are there already.
    fn prepare_create(&mut self) {}
    /// What a valid new object is given before it is stored.
    fn complete(&mut self) {}
    /// Keeps what a writer of the main part can't change: the status.
    fn prepare_update(&mut self, _old: &Self) {}
    /// Notes in a new version when it was made, where something hangs on that.
    fn note_change(&mut self, _old: &Self, _now: Instant) {}
    /// What is wrong with a new object, or with a new version of one: everything but its metadata.
    fn validate(&self, _old: Option<&Self>, _errors: &mut Errors) {}
    /// Keeps what a writer of the status can't change: the spec. Kinds without a status are updated as a whole.
    fn prepare_status(&mut self, _old: &Self) {}
    /// What is wrong with a new status.
    fn validate_status(&self, _old: &Self, _errors: &mut Errors) {}
    /// The same as [`Kind::prepare_update`] for the subresource `finalize`.
    fn prepare_finalize(&mut self, _old: &Self) {}
    /// Whether something else is asked for than before: then the generation grows. Never for kinds that have none.
    fn respecified(&self, _old: Option<&Self>) -> bool {
        false
    }
    /// What the user should hear although the object is accepted.
    fn warnings(&self, _old: Option<&Self>) -> Vec<String> {
        Vec::new()
    }

    /// Seconds that a delete gives the object to end; 0 ends it at once.
    fn grace(&self, _asked: Option<i64>) -> i64 {
        0
    }
    /// What a delete changes in the object.
    fn on_delete(&mut self) {}
    /// Whether an object that is being deleted, with no finalizer left, may go.
    fn may_go(&self) -> bool {
        true
    }

    /// The objects of its kind and namespace that it still waits for, each once.
    fn awaits(&self) -> Vec<String> {
        Vec::new()
    }

    /// The value of one of [`KindInfo::fields`].
    fn field(&self, _name: &str) -> String {
        String::new()
    }
    /// Its row in kubectl's tables: a cell for each of [`KindInfo::columns`].
    fn cells(&self, now: Instant) -> Vec<Value> {
        vec![columns::name(self.meta()), columns::age(self.meta(), now)]
    }
}

/// All that is wrong with a new object.
pub fn validate_create<K: Kind>(new: &K) -> Errors {
    let mut errors = metadata(new, None);
    new.validate(None, &mut errors);
    errors
}

/// What is wrong with an object's new version, and was not wrong before.
pub fn validate_update<K: Kind>(new: &K, old: &K) -> Errors {
    let check = |new: &K, old: &K| {
        let mut errors = metadata(new, Some(old));
        new.validate(Some(old), &mut errors);
        errors
    };
    let errors = check(new, old);
    if errors.is_empty() {
        return errors;
    }
    // The stored object may be older than a default, too. What the server fills in nobody has changed.
    let filled = |object: &K| {
        let mut object = object.clone();
        object.set_defaults();
        object
    };
    let (new, old) = (filled(new), filled(old));
    since(check(&new, &old), || check(&old, &old))
}

/// What is wrong with an object's new status, and was not wrong before.
pub fn validate_status<K: Kind>(new: &K, old: &K) -> Errors {
    let check = |new: &K| {
        let mut errors = metadata(new, Some(old));
        new.validate_status(old, &mut errors);
        errors
    };
    since(check(new), || check(old))
}

/// Leaves out the faults that the stored object has, too. It is older than the rule that finds them, and who changes something else
/// is not to blame.
fn since(mut errors: Errors, before: impl FnOnce() -> Errors) -> Errors {
    if !errors.is_empty() {
        let before: HashSet<String> = before().iter().map(ToString::to_string).collect();
        errors.retain(|error| !before.contains(&error.to_string()));
    }
    errors
}

fn metadata<K: Kind>(new: &K, old: Option<&K>) -> Errors {
    let mut errors = Errors::new();
    validate::metadata(new.meta(), old.map(Object::meta), K::INFO.namespaced, K::NAMES, &mut errors);
    errors
}
