//! `raftsman token`: bearer tokens of one member's folder. The API server sees a change within seconds.

use std::fs::File;
use std::path::PathBuf;

use chrono::{TimeDelta, Utc};
use clap::{Args, Subcommand};

use super::print::Table;
use crate::daemon::dev;
use crate::failure::Failure;
use crate::pki::token::{self, TokenFile};

#[derive(Debug, Subcommand)]
pub enum TokenCommand {
    /// Make a token and print it, this once
    #[command(after_help = "Example:\n  raftsman token create --user ci --group system:masters --hours 8")]
    Create(CreateArgs),
    /// List the tokens by their ids
    #[command(after_help = "Example:\n  raftsman token list")]
    List(TokensOf),
    /// Make a token invalid
    #[command(after_help = "Example:\n  raftsman token revoke 5f0c2e")]
    Revoke(RevokeArgs),
}

/// Whose `tokens.json` is meant.
#[derive(Debug, Args)]
pub struct TokensOf {
    /// The member's folder that has tokens.json [default: that of the dev data directory]
    #[arg(long, value_name = "DIR", env = "RAFTSMAN_PKI_DIR")]
    pki_dir: Option<PathBuf>,
}

#[derive(Debug, Args)]
pub struct CreateArgs {
    #[command(flatten)]
    member: TokensOf,
    /// Whom the token stands for
    #[arg(long)]
    user: String,
    /// A group of that user (repeatable), such as system:masters
    #[arg(long)]
    group: Vec<String>,
    /// Hours that it is valid for, up to a hundred years
    #[arg(long, value_name = "HOURS", default_value_t = 24, value_parser = clap::value_parser!(u32).range(1..=876_000))]
    hours: u32,
    /// What it is for
    #[arg(long, default_value = "")]
    note: String,
}

#[derive(Debug, Args)]
pub struct RevokeArgs {
    #[command(flatten)]
    member: TokensOf,
    /// The token's id, as `token list` prints it
    id: String,
}

pub fn run(command: TokenCommand) -> Result<(), Failure> {
    match command {
        TokenCommand::Create(args) => create(args),
        TokenCommand::List(member) => list(&member),
        TokenCommand::Revoke(args) => {
            let _lock = lock(&args.member)?;
            if open(&args.member)?.revoke(&args.id)? {
                return Ok(());
            }
            Err(Failure::Failed(format!("there is no token {:?}; see `raftsman token list`", args.id)))
        }
    }
}

fn create(args: CreateArgs) -> Result<(), Failure> {
    let expires = Utc::now() + TimeDelta::hours(args.hours.into());
    let token = token::draw(&args.user, &args.group, Some(expires), &args.note, &mut rand::rng());
    let _lock = lock(&args.member)?;
    open(&args.member)?.add(&[token.entry])?;
    println!("{}", token.secret);
    Ok(())
}

fn list(member: &TokensOf) -> Result<(), Failure> {
    let mut table = Table::new(&["ID", "USER", "GROUPS", "EXPIRES", "NOTE"]);
    for entry in open(member)?.entries() {
        table.row([
            entry.id.clone(),
            entry.user.clone(),
            entry.groups.join(","),
            entry.expires.clone().unwrap_or_else(|| "<never>".into()),
            entry.note.clone(),
        ]);
    }
    print!("{}", table.render());
    Ok(())
}

/// Excludes other commands that change the file: a concurrent `create` would write a revoked token back.
fn lock(member: &TokensOf) -> Result<File, Failure> {
    let directory = directory(member)?;
    let locked = File::open(&directory).and_then(|file| file.lock().map(|()| file));
    locked.map_err(|error| Failure::Failed(format!("cannot lock {}: {error}", directory.display())))
}

fn open(member: &TokensOf) -> Result<TokenFile, Failure> {
    Ok(TokenFile::open(&directory(member)?.join("tokens.json"))?)
}

fn directory(member: &TokensOf) -> Result<PathBuf, Failure> {
    let folder = match &member.pki_dir {
        Some(folder) => folder.clone(),
        None => dev::default_data_dir()?.join("pki"),
    };
    if !folder.is_dir() {
        return Err(Failure::Failed(format!(
            "{} does not exist; name the member's folder by --pki-dir",
            folder.display()
        )));
    }
    Ok(folder)
}
