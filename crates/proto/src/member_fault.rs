//! What a member of the store reports about itself when it runs, but must not lead.

use tonic::metadata::{MetadataMap, MetadataValue};

/// Response header of the store's `MemberList` and `Status`. Releases up to 0.4 send none.
const HEADER: &str = "raftsman-member-fault";

/// Why a member must not lead. A network fault is reported only while the other members form a connected majority.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MemberFault {
    /// The other members cannot open connections to its peer port.
    Unreachable,
    /// It cannot open connections to their peer ports.
    CannotConnect,
    /// Small messages pass, but connections stall at large ones.
    LargeMessagesLost,
    /// A write to its disk does not end.
    DiskHung,
}

impl MemberFault {
    const ALL: [Self; 4] = [Self::Unreachable, Self::CannotConnect, Self::LargeMessagesLost, Self::DiskHung];

    /// The fault that a response reports.
    pub fn read(headers: &MetadataMap) -> Option<Self> {
        let value = headers.get(HEADER)?;
        Self::ALL.into_iter().find(|fault| value == fault.name())
    }

    /// Adds it to a response.
    pub fn write(self, headers: &mut MetadataMap) {
        headers.insert(HEADER, MetadataValue::from_static(self.name()));
    }

    /// Its name on the wire.
    pub fn name(self) -> &'static str {
        match self {
            Self::Unreachable => "Unreachable",
            Self::CannotConnect => "CannotConnect",
            Self::LargeMessagesLost => "LargeMessagesLost",
            Self::DiskHung => "DiskHung",
        }
    }
}

impl std::fmt::Display for MemberFault {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(match self {
            Self::Unreachable => "the other members cannot connect to its peer port; check its firewall and peer URL",
            Self::CannotConnect => "it cannot connect to the other members' peer ports; check its firewall and DNS",
            Self::LargeMessagesLost => "large messages between it and the other members are lost; check its MTU",
            Self::DiskHung => "a write to its disk does not finish; check the disk of its data directory",
        })
    }
}
