//! The commands for operators that need server code: they read a server's files, talk to the store, or examine a node.

// Printing macros that do not panic.
#[macro_use]
extern crate exit_code;

mod certificate;
mod doctor;
mod image;
mod key;
mod member;
mod node;
mod pki;
mod runtime_binary;
mod snapshot;
mod status;
mod store;

pub use doctor::DoctorArgs;
// Their test needs the executable's settings parser, so it is in that crate.
#[doc(hidden)]
pub use doctor::target::{infer as infer_daemon, installed as installed_daemons};
pub use image::ImageCommand;
pub use node::NodeCommand;
pub use status::HELP as STATUS_HELP;

cli::export_commands!(
    certificate::CertificateCommand,
    key::KeyCommand,
    member::MemberCommand,
    pki::PkiCommand,
    snapshot::SnapshotCommand,
    status::StatusArgs,
);
