//! Runs `nft`.

use std::fs::File;
use std::io::{self, Seek, Write};
use std::process::{Command, Output, Stdio};
use std::time::Duration;

use rustix::fs::{Access, MemfdFlags};

use super::error::Error;
use super::kernel;
use super::ruleset::{Ruleset, TABLE};

const TIMEOUT: Duration = Duration::from_secs(60);
/// An error may quote a line with a whole set.
const MESSAGE_MAX: usize = 300;

/// Whether `nft` and the kernel's nf_tables are there.
pub(super) fn check() -> Result<(), Error> {
    let path = std::env::var_os("PATH").unwrap_or_default();
    if !std::env::split_paths(&path).any(|directory| rustix::fs::access(directory.join("nft"), Access::EXEC_OK).is_ok())
    {
        return Err(Error::NftMissing);
    }
    kernel::generation().map(drop).map_err(|error| Error::Load(error.to_string()))
}

/// Replaces the table's content atomically. After an error the table is as before.
pub(super) async fn load(ruleset: &Ruleset) -> Result<(), Error> {
    let attempts = async {
        let installed = threads::blocking(kernel::installed).await.ok().flatten();
        // This fails if the table has objects that another release or an administrator made.
        if installed.is_some() && run(&ruleset.script(installed.as_ref())).await.is_ok() {
            return Ok(());
        }
        run(&ruleset.script(None)).await
    };
    let timed_out = |_| Error::Load(format!("nft did not finish within {} s", TIMEOUT.as_secs()));
    tokio::time::timeout(TIMEOUT, attempts).await.map_err(timed_out)?
}

/// Deletes the table, if there is one. Blocks.
pub(super) fn remove() -> Result<(), Error> {
    if !kernel::chains().is_ok_and(|chains| chains.iter().any(kernel::Chain::is_ours)) {
        return Ok(());
    }
    let output = command(&format!("delete table inet {TABLE}\n")).and_then(|mut command| command.output());
    outcome(output, Error::Remove)
}

async fn run(script: &str) -> Result<(), Error> {
    let output = async { tokio::process::Command::from(command(script)?).kill_on_drop(true).output().await };
    outcome(output.await, Error::Load)
}

/// The script is a file and not a pipe. If the agent died while writing to a pipe, `nft` would apply the first half, which
/// removes all rules.
fn command(script: &str) -> io::Result<Command> {
    let mut file = File::from(rustix::fs::memfd_create("nft-script", MemfdFlags::CLOEXEC)?);
    file.write_all(script.as_bytes())?;
    file.rewind()?;
    let mut command = Command::new("nft");
    command.args(["-f", "-"]).stdin(file).stdout(Stdio::null()).stderr(Stdio::piped());
    Ok(command)
}

fn outcome(output: io::Result<Output>, failure: fn(String) -> Error) -> Result<(), Error> {
    match output {
        Ok(output) if output.status.success() => Ok(()),
        Ok(output) => {
            let stderr = String::from_utf8_lossy(&output.stderr);
            let lines = stderr.lines().take(2).map(str::trim).collect::<Vec<_>>().join(": ");
            Err(failure(format!("nft failed ({}): {}", output.status, api::meta::cut(&lines, MESSAGE_MAX))))
        }
        Err(error) if error.kind() == io::ErrorKind::NotFound => Err(Error::NftMissing),
        Err(error) => Err(failure(format!("cannot run nft: {error}"))),
    }
}
