//! The commands for operators: they read a server's files, talk to the store, or examine a node.
//!
//! What needs the code of a daemon is behind the feature `full`.

// Printing macros that do not panic.
#[macro_use]
extern crate exit_code;

mod certificate;
#[cfg(feature = "full")]
mod doctor;
#[cfg(feature = "full")]
mod image;
mod key;
pub mod linux_package;
mod member;
mod node;
mod pki;
#[cfg(feature = "full")]
mod runtime_binary;
#[cfg(feature = "full")]
mod snapshot;
mod status;
mod store;

#[cfg(feature = "full")]
pub use doctor::DoctorArgs;
// Their test needs the executable's settings parser, so it is in that crate.
#[cfg(feature = "full")]
#[doc(hidden)]
pub use doctor::target::{infer as infer_daemon, installed as installed_daemons};
#[cfg(feature = "full")]
pub use image::ImageCommand;
pub use node::NodeCommand;
pub use status::HELP as STATUS_HELP;

#[cfg(feature = "full")]
cli::export_commands!(snapshot::SnapshotCommand,);
cli::export_commands!(
    certificate::CertificateCommand,
    key::KeyCommand,
    member::MemberCommand,
    pki::PkiCommand,
    status::StatusArgs,
);
