//! The kinds of findings. A new one needs a row in docs/reference/diagnostics.md.

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Severity {
    /// `raftsman status` fails, and a critical alert fires.
    Error,
    Warning,
}

impl Severity {
    pub fn name(self) -> &'static str {
        match self {
            Severity::Error => "error",
            Severity::Warning => "warning",
        }
    }
}

macro_rules! kinds {
    ($($kind:ident: $severity:ident,)*) => {
        /// What a finding is about. Scripts and alerting rules depend on these names.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
        #[non_exhaustive]
        pub enum Kind {
            $($kind,)*
        }

        impl Kind {
            pub const ALL: &[Kind] = &[$(Kind::$kind,)*];

            pub fn name(self) -> &'static str {
                match self {
                    $(Kind::$kind => stringify!($kind),)*
                }
            }

            pub fn severity(self) -> Severity {
                match self {
                    $(Kind::$kind => Severity::$severity,)*
                }
            }
        }
    };
}

kinds! {
    AddressLost: Error,
    Alarm: Error,
    APIUnavailable: Error,
    CertificateExpired: Error,
    ClusterFull: Error,
    MemberDown: Error,
    MemberImpaired: Error,
    NoQuorum: Error,
    SecretUnreadable: Error,
    ServerDiskFull: Error,
    ServerDiskReadOnly: Error,
    StoreUnavailable: Error,
    Unreadable: Error,
    UpgradeBlocked: Error,

    AgentOutdated: Warning,
    APIPortUnreachable: Warning,
    BackupFailing: Warning,
    BackupNotConfigured: Warning,
    CertificateExpiring: Warning,
    ClockSkew: Warning,
    ClusterNearlyFull: Warning,
    DeviceMissing: Warning,
    EncryptionIncomplete: Warning,
    EvictionPaused: Warning,
    FilesFull: Warning,
    FilesLost: Warning,
    FilesNearlyFull: Warning,
    FilesUncopied: Warning,
    KeyNotPublished: Warning,
    LogsUncopied: Warning,
    MemberNotVoting: Warning,
    MixedNetworkModes: Warning,
    NetworkDegraded: Warning,
    NetworkUnavailable: Warning,
    NodeCondition: Warning,
    NodeFailingPods: Warning,
    NodeNotReady: Warning,
    NodePressure: Warning,
    NodeUnhealthy: Warning,
    ProviderUnreachable: Warning,
    PublishedKeysUnknown: Warning,
    RecoveryKeyUnconfirmed: Warning,
    RegistryRateLimited: Warning,
    RetiredKeyPublished: Warning,
    RetirementBlocked: Warning,
    RotationUnfinished: Warning,
    ServerDiskLow: Warning,
    SettingsDiffer: Warning,
    TenantsNotSeparated: Warning,
}

impl Kind {
    /// The `reason` in `status -o json`. Some released reasons cover both a kind that deserves an alert and one that does not.
    pub fn reason(self) -> &'static str {
        match self {
            Kind::BackupFailing | Kind::BackupNotConfigured => "Backup",
            Kind::NodeCondition => Kind::NodePressure.name(),
            _ => self.name(),
        }
    }

    /// Whether servers look for it. The others need a view from outside, or are part of a security review.
    pub fn is_monitored(self) -> bool {
        !matches!(
            self,
            Kind::AddressLost
                | Kind::APIUnavailable
                | Kind::KeyNotPublished
                | Kind::PublishedKeysUnknown
                | Kind::RetiredKeyPublished
                | Kind::TenantsNotSeparated
        )
    }
}
