//! What the write path is asked for: one form for single REST and gRPC writes and for the groups of a Commit.

use apiserver_core::auth::Permit;
use apiserver_core::model::object::AnyObject;
use apiserver_core::model::resource::{Part, Resource, Target};
use bytes::Bytes;

use super::{DeleteOptions, StatusError};

/// What makes the new object from the current one: a PUT's body, a patch. It may run more than once, each time on a
/// fresher object, whose `metadata.resourceVersion` is set. The resourceVersion of what it returns is the precondition;
/// an empty one means "whatever is there".
pub type Modify<'a> = Box<dyn Fn(&AnyObject) -> Result<AnyObject, StatusError> + Send + Sync + 'a>;

/// What makes the new object from the current one, or from none. See [`Modify`].
pub type Merge<'a> = &'a (dyn Fn(Option<&AnyObject>) -> Result<AnyObject, StatusError> + Send + Sync);

/// An object as its writer has sent it. Each attempt of the write takes a copy.
pub enum Sent {
    /// It has been checked.
    Decoded(AnyObject),
    /// Its invalid values are repaired when it is decoded.
    Encoded {
        /// Its kind.
        resource: &'static Resource,
        /// Its protobuf message.
        message: Bytes,
    },
}

impl Sent {
    /// # Errors
    /// 400 BadRequest for a malformed message.
    pub(crate) fn copy(&self) -> Result<AnyObject, StatusError> {
        match self {
            Sent::Decoded(object) => Ok(object.clone_box()),
            Sent::Encoded { resource, message } => {
                let mut object = decode(resource, message)?;
                apiserver_core::storage::cache::repair(&mut *object);
                Ok(object)
            }
        }
    }
}

/// # Errors
/// 400 BadRequest for a malformed message.
pub(crate) fn decode(resource: &Resource, message: &[u8]) -> Result<AnyObject, StatusError> {
    let decoded = resource.strategy.decode(message);
    decoded.map_err(|error| api::status::bad_request(format!("cannot decode the {}: {error}", resource.info.kind)))
}

/// One write.
pub enum Ask<'a> {
    /// A new object.
    Create {
        /// Kind and namespace; the name is the object's own, or made of its generateName.
        permit: Permit<'a>,
        /// The object as sent.
        object: Sent,
        /// It goes on where another object has ended, so it keeps the status with which it is sent. Only the server itself asks for this.
        begun: bool,
    },
    /// A change of an object.
    Update {
        /// The object.
        permit: Permit<'a>,
        /// What of it.
        part: Part,
        /// Into what.
        modify: Modify<'a>,
        /// Whether the answer needs the whole object. Where its metadata are enough, a spec that does not change may be left out.
        whole: bool,
    },
    /// An object's end.
    Delete {
        /// The object.
        permit: Permit<'a>,
        /// How.
        options: DeleteOptions,
    },
}

impl<'a> Ask<'a> {
    pub(crate) fn target(&self) -> Target<'a> {
        match self {
            Ask::Create { permit, .. } | Ask::Update { permit, .. } | Ask::Delete { permit, .. } => permit.target(),
        }
    }
}

/// A precondition without a write: the object must be this one. An empty part is not compared; with neither, there
/// must be no such object.
pub struct Check<'a> {
    /// The object.
    pub permit: Permit<'a>,
    /// Its uid.
    pub uid: String,
    /// Its resourceVersion.
    pub resource_version: String,
}

/// The claim that a leader holds, and the epoch in which it does.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Fence {
    /// The claim's name.
    pub claim: String,
    /// The revision that took it.
    pub epoch: i64,
}

/// A group of writes: all or nothing.
#[derive(Default)]
pub struct GroupAsk<'a> {
    /// At most one write an object.
    pub writes: Vec<Ask<'a>>,
    /// Objects that are compared only.
    pub checks: Vec<Check<'a>>,
    /// The writer's leadership.
    pub fence: Option<Fence>,
    /// The caller reads only the namespace, name, UID and resourceVersion of each [`Done::object`].
    pub identities_only: bool,
}

/// What one write of a group did.
#[derive(Debug)]
pub struct Done {
    /// The object as it is now (deleted: as it was last), with its resourceVersion.
    pub object: AnyObject,
    /// For the user.
    pub warnings: Vec<String>,
    /// What happened to it.
    pub effect: Effect,
}

/// What a write does to its object.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Effect {
    /// It is stored.
    Stored,
    /// It was so already.
    Unchanged,
    /// It is gone.
    Removed,
}

/// Why a group failed, and at which write (or, after the writes, which check); -1 for the fence.
#[derive(Debug)]
pub struct Refused {
    /// The error.
    pub error: StatusError,
    /// The index; see above.
    pub index: i32,
}

/// What a group did: its revision (0 when nothing was to be written) and one entry a write.
pub type GroupAnswer = Result<(i64, Vec<Done>), Refused>;
