//! The client commands, one file for each verb, and what they share.
//!
//! This crate links no server code, so that it rebuilds quickly. A command that needs some belongs in `admin`.

// Printing macros that do not panic.
#[macro_use]
extern crate exit_code;

mod access;
pub mod completion;
pub mod connection;
mod credential;
mod cron;
pub mod dispatch;
pub mod encryption;
mod failures;
mod files;
pub mod generate;
mod interrupt;
mod job;
mod join_token;
mod listing;
mod login;
mod name;
mod node;
mod pod_stream;
pub mod print;
mod queue;
mod recovery_key;
mod report;
mod restored;
mod retirement;
mod runs;
mod select;
mod storage_class;
pub mod token;
mod ui;
mod usage;
mod user;
mod version;
mod volume;
mod webhook;
mod workload;

pub use job::progress::Progress;
pub use login::{HELP as LOGIN_HELP, LogoutArgs};
pub use recovery_key::AdminConnection;
pub use ui::{HELP as UI_HELP, UiArgs};

export_commands!(
    credential::CredentialCommand,
    cron::CronCommand,
    encryption::EncryptionCommand,
    retirement::RetirementCommand,
    files::FilesCommand,
    job::JobCommand,
    join_token::JoinTokenCommand,
    login::LoginArgs,
    node::NodeCommand,
    queue::QueueCommand,
    recovery_key::RecoveryKeyCommand,
    storage_class::StorageClassCommand,
    usage::UsageArgs,
    user::UserCommand,
    version::VersionArgs,
    volume::VolumeCommand,
    webhook::WebhookCommand,
);
