//! PersistentVolumeClaim, PersistentVolume and StorageClass. How they bind is in [`crate::volumes`].

mod claim;
mod class;
mod volume;

use crate::meta::Object;
use crate::volumes::{READ_ONLY_MANY, READ_WRITE_MANY, READ_WRITE_ONCE, READ_WRITE_ONCE_POD};

const UNSET: &str = "<unset>";

/// Such as `RWO,RWX`.
fn modes_cell(modes: &[String]) -> String {
    let all =
        [(READ_WRITE_ONCE, "RWO"), (READ_ONLY_MANY, "ROX"), (READ_WRITE_MANY, "RWX"), (READ_WRITE_ONCE_POD, "RWOP")];
    let present = all.into_iter().filter(|(mode, _)| modes.iter().any(|given| given == mode));
    present.map(|(_, short)| short).collect::<Vec<_>>().join(",")
}

fn phase_cell<'a>(object: &impl Object, phase: &'a str) -> &'a str {
    if object.is_deleting() { "Terminating" } else { phase }
}
