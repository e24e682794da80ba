//! Opens the user's browser, signed in.
//!
//! Every local user can read a browser's command line, so the URL there holds no sign-in code. It is a ticket, which the proxy
//! exchanges for a code once, and only over a connection that belongs to the user who runs the proxy.

use std::net::SocketAddr;
use std::process::Stdio;
use std::sync::atomic::{AtomicBool, Ordering};

use super::upstream::Upstream;

/// A path on the proxy that redirects to a sign-in link.
pub(super) struct Ticket {
    path: String,
    /// The proxy's address.
    address: SocketAddr,
    /// The page to show.
    target: String,
    is_used: AtomicBool,
}

impl Ticket {
    pub fn new(address: SocketAddr, target: &str) -> Ticket {
        let path = format!("/open/{}", uuid::Uuid::new_v4().simple());
        Ticket { path, address, target: target.to_owned(), is_used: AtomicBool::new(false) }
    }

    pub fn path(&self) -> &str {
        &self.path
    }

    /// Where to redirect `peer`. Without a code the page explains how to sign in.
    pub async fn redeem(&self, peer: SocketAddr, upstream: &Upstream) -> String {
        let is_own = owner(peer, self.address) == Some(nix::unistd::geteuid().as_raw());
        if !is_own || self.is_used.swap(true, Ordering::Relaxed) {
            return self.target.clone();
        }
        link("", &self.target, upstream.code().await.ok().flatten().as_deref())
    }
}

/// The user ID of the local socket that connects `from` to `to`.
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
    let desktop = variable("DISPLAY").or_else(|| variable("WAYLAND_DISPLAY")).map(|_| "xdg-open");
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
