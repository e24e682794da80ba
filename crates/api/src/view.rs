//! Kinds that are served in a group or version other than the one in which they are stored.

use proto::{Root, core_v1, events_v1};

use crate::kind::{EVENT_V1, Kind, KindInfo};
use crate::kinds::event;

/// A message that shows the objects of a stored kind under other names.
pub trait View: Root {
    /// The kind that holds the objects.
    type Stored: Kind;
    /// The names under which it is served.
    const INFO: &'static KindInfo;

    /// Converts a stored object for a response.
    fn from_stored(stored: Self::Stored) -> Self;
    /// Converts the object of a request.
    fn into_stored(self) -> Self::Stored;
}

/// Calls a macro with the messages of all views, in the order of discovery.
#[macro_export]
macro_rules! each_view {
    ($with:ident) => {
        $with! {
            events_v1::Event,
            kueue_v1beta1::ClusterQueue,
            kueue_v1beta1::Cohort,
            kueue_v1beta1::LocalQueue,
            kueue_v1beta1::ResourceFlavor,
            kueue_v1beta1::WorkloadPriorityClass,
        }
    };
}

impl View for events_v1::Event {
    type Stored = core_v1::Event;
    const INFO: &'static KindInfo = &EVENT_V1;

    fn from_stored(stored: core_v1::Event) -> Self {
        event::view::shown(stored)
    }

    fn into_stored(self) -> core_v1::Event {
        event::view::stored(self)
    }
}
