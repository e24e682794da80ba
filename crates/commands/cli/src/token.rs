//! `raftsman token`: edits a server's `tokens.json`. That server shares a change with the others within seconds.

use std::fs::File;
use std::path::PathBuf;

use chrono::{TimeDelta, Utc};
use clap::{Args, Subcommand};
use data_dir::default_data_dir;
use data_dir::token::{self, TokenFile};
use exit_code::Failure;

use super::print::Table;

#[derive(Debug, Subcommand)]
pub enum TokenCommand {
    /// Create a bearer token and print it; it cannot be shown again
    #[command(after_help = "Example:\n  raftsman token create --user ci --group system:masters --hours 8")]
    Create(CreateArgs),
    /// List tokens with their ID, user, groups and expiry
    #[command(after_help = "Example:\n  raftsman token list")]
    List(TokensOf),
    /// Revoke a token
    #[command(after_help = "Example:\n  raftsman token revoke 5f0c2e")]
    Revoke(RevokeArgs),
}

/// Whose `tokens.json` is meant.
#[derive(Debug, Args)]
pub struct TokensOf {
    /// A member's PKI directory, which contains tokens.json [default: the `raftsman dev` PKI directory]
    #[arg(long, value_name = "DIR", env = "RAFTSMAN_PKI_DIR")]
    pki_dir: Option<PathBuf>,
}

#[derive(Debug, Args)]
pub struct CreateArgs {
    #[command(flatten)]
    member: TokensOf,
    /// User name that the token authenticates as
    #[arg(long)]
    user: String,
    /// Group that the user belongs to, such as system:masters (repeatable)
    #[arg(long)]
    group: Vec<String>,
    /// Lifetime of the token in hours (1 to 876000, which is 100 years)
    #[arg(long, value_name = "HOURS", default_value_t = 24, value_parser = clap::value_parser!(u32).range(1..=876_000))]
    hours: u32,
    /// Description of the token, shown by `token list`
    #[arg(long, default_value = "")]
    note: String,
}

#[derive(Debug, Args)]
pub struct RevokeArgs {
    #[command(flatten)]
    member: TokensOf,
    /// ID of the token, as shown by `token list`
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
            Err(Failure::Failed(format!("token {:?} not found; see `raftsman token list`", args.id)))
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
        None => default_data_dir()?.join("pki"),
    };
    if !folder.is_dir() {
        return Err(Failure::Failed(format!(
            "{} does not exist; specify the member's PKI directory with --pki-dir",
            folder.display()
        )));
    }
    // No server reads a tokens file in the output directory of `pki create`.
    if folder.join("admin.kubeconfig").exists()
        && !folder.join("api.crt").exists()
        && !folder.join("tokens.json").exists()
    {
        return Err(Failure::Failed(format!(
            "{} is not a server's PKI directory; pass the directory that contains api.crt, or use `raftsman user add`",
            folder.display()
        )));
    }
    Ok(folder)
}
