//! Opens the user's browser, signed in.
//!
//! Every local user can read a browser's command line, so the URL there holds no sign-in code. It is a ticket, which the proxy
//! exchanges for a code once, and only over a connection that belongs to the user who runs the proxy.
//!
//! Without `/proc`, as on macOS, the owner of a connection is unknown. There the ticket itself is secret: the browser is given a
//! private file that redirects to it. That is not the default, because browsers in Snap, Flatpak or outside WSL cannot read it.

use std::io::{self, Write};
use std::net::SocketAddr;
use std::path::Path;
use std::process::Stdio;
use std::sync::atomic::{AtomicBool, Ordering};

use tempfile::NamedTempFile;

use super::upstream::Upstream;

/// A path on the proxy that redirects to a sign-in link.
pub(super) struct Ticket {
    path: String,
    /// The proxy's address.
    address: SocketAddr,
    /// The page to show.
    target: String,
    is_used: AtomicBool,
    redirect: Option<NamedTempFile>,
}

impl Ticket {
    pub fn new(address: SocketAddr, target: &str) -> io::Result<Ticket> {
        let path = format!("/open/{}", uuid::Uuid::new_v4().simple());
        let knows_owners = Path::new("/proc/net/tcp").exists();
        let redirect = (!knows_owners).then(|| private_redirect(&format!("http://{address}{path}"))).transpose()?;
        Ok(Ticket { path, address, target: target.to_owned(), is_used: AtomicBool::new(false), redirect })
    }

    /// The URL or file for the browser's command line.
    pub fn argument(&self) -> String {
        match &self.redirect {
            Some(file) => file.path().display().to_string(),
            None => format!("http://{}{}", self.address, self.path),
        }
    }

    pub fn is_secret(&self) -> bool {
        self.redirect.is_some()
    }

    pub fn path(&self) -> &str {
        &self.path
    }

    /// Where to redirect `peer`. Without a code the page explains how to sign in.
    pub async fn redeem(&self, peer: SocketAddr, upstream: &Upstream) -> String {
        let is_own = self.is_secret() || owner(peer, self.address) == Some(nix::unistd::geteuid().as_raw());
        if !is_own || self.is_used.swap(true, Ordering::Relaxed) {
            return self.target.clone();
        }
        link("", &self.target, upstream.code().await.ok().flatten().as_deref())
    }
}

/// A page with mode 0600.
fn private_redirect(url: &str) -> io::Result<NamedTempFile> {
    let mut file = tempfile::Builder::new().prefix("raftsman-ui-").suffix(".html").tempfile()?;
    writeln!(file, r#"<!doctype html><meta http-equiv="refresh" content="0;url={url}">"#)?;
    Ok(file)
}

#[cfg(not(target_os = "linux"))]
fn owner(_: SocketAddr, _: SocketAddr) -> Option<u32> {
    None
}

/// The user ID of the local socket that connects `from` to `to`.
#[cfg(target_os = "linux")]
fn owner(from: SocketAddr, to: SocketAddr) -> Option<u32> {
    let same = |a: SocketAddr, b: SocketAddr| (a.ip().to_canonical(), a.port()) == (b.ip().to_canonical(), b.port());
    let sockets = [procfs::net::tcp(), procfs::net::tcp6()].into_iter().flatten().flatten();
    // The kernel reports user 0 for a socket that its process has closed, which then has no inode.
    let mut open = sockets.filter(|socket| socket.inode != 0);
    open.find(|socket| same(socket.local_address, from) && same(socket.remote_address, to)).map(|socket| socket.uid)
}

/// Starts the first program in `$BROWSER` that exists, or else the desktop's default browser. Returns whether one has started.
pub fn browser(url: &str) -> bool {
    let variable = |name| std::env::var(name).ok().filter(|value| !value.is_empty());
    let desktop = if cfg!(target_os = "macos") {
        variable("SSH_CONNECTION").is_none().then_some("/usr/bin/open")
    } else {
        variable("DISPLAY").or_else(|| variable("WAYLAND_DISPLAY")).map(|_| "xdg-open")
    };
    let listed = variable("BROWSER").unwrap_or_default();
    listed.split(':').chain(desktop).any(|line| {
        let mut words = line.split_whitespace().filter(|word| *word != "%s");
        let Some(program) = words.next() else { return false };
        let mut command = tokio::process::Command::new(program);
        // In its own process group, so that Ctrl-C here does not close the browser.
        command.args(words).arg(url).stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::null()).process_group(0);
        command.spawn().is_ok()
    })
}

/// A link that signs in. The code is in the fragment, which a browser sends to no server.
pub fn link(url: &str, path: &str, code: Option<&str>) -> String {
    format!("{url}{path}{}", code.map(|code| format!("#code={code}")).unwrap_or_default())
}
