//! What the agent and the runtime both know about the device filter.

/// The character devices that every container may use, by major and minor: null, zero, full, random, urandom, tty, console, ptmx,
/// all pseudoterminals, and tun.
pub const DEFAULT: [(u32, Option<u32>); 10] = [
    (1, Some(3)),
    (1, Some(5)),
    (1, Some(7)),
    (1, Some(8)),
    (1, Some(9)),
    (5, Some(0)),
    (5, Some(1)),
    (5, Some(2)),
    (136, None),
    (10, Some(200)),
];

/// The annotation of `config.json` by which the agent says that this host has no device filter, and that it warns of that. Without it,
/// a container whose filter cannot be attached does not start.
pub const UNFILTERED: &str = "raftsman.io/unfiltered-devices";
