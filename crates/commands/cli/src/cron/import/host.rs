//! What the import takes from the machine that it runs on.

use std::path::Path;

use nix::unistd::{self, User};

use super::crontab::Dialect;

#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    #[error("{origin} names {zone:?}, which is not an IANA time zone; pass --time-zone, such as Europe/Berlin")]
    Unknown { origin: &'static str, zone: String },
    #[error("/etc/localtime is not a link into the time zone database; pass --time-zone, such as Europe/Berlin")]
    Unnamed,
}

/// The zone from `TZ`, the link `/etc/localtime` or `/etc/timezone`, in this order.
pub fn time_zone() -> Result<String, Error> {
    zone_in(std::env::var("TZ").ok().as_deref(), Path::new("/etc"))
}

fn zone_in(variable: Option<&str>, etc: &Path) -> Result<String, Error> {
    let localtime = etc.join("localtime");
    let variable = variable.map(|text| text.trim_start_matches(':')).filter(|text| Path::new(text) != localtime);
    let (origin, zone) = if let Some(text) = variable {
        ("TZ", zone_of_file(Path::new(text)).unwrap_or_else(|| if text.is_empty() { "UTC" } else { text }.to_owned()))
    } else if let Some(zone) = zone_of_file(&localtime) {
        ("/etc/localtime", zone)
    } else if let Ok(bytes) = std::fs::read(etc.join("timezone")) {
        ("/etc/timezone", text_file::decode(&bytes).lossy().trim().to_owned())
    } else if localtime.exists() {
        return Err(Error::Unnamed);
    } else {
        return Ok("UTC".to_owned());
    };
    if is_zone(&zone) { Ok(zone) } else { Err(Error::Unknown { origin, zone }) }
}

/// The name of a file in the time zone database, or of the one that a link leads to.
fn zone_of_file(path: &Path) -> Option<String> {
    let paths = [Some(path.to_owned()), path.read_link().ok(), path.canonicalize().ok()];
    paths.into_iter().flatten().find_map(|path| {
        let (_, zone) = path.to_str()?.rsplit_once("zoneinfo/")?;
        Some(zone.trim_start_matches("posix/").trim_start_matches("right/").to_owned())
    })
}

pub fn is_zone(name: &str) -> bool {
    api::schedule::zone(Some(name)).is_ok()
}

pub fn dialect(file: &Path) -> Dialect {
    if is_in_directory(file, "etc/crontabs") || Path::new("/etc/alpine-release").exists() {
        Dialect::Busybox
    } else if Path::new("/etc/debian_version").exists() {
        Dialect::Debian
    } else {
        Dialect::Cronie
    }
}

fn is_in_directory(file: &Path, directory: &str) -> bool {
    std::path::absolute(file).is_ok_and(|file| file.parent().is_some_and(|parent| parent.ends_with(directory)))
}

pub fn account(name: &str) -> Option<User> {
    User::from_name(name).ok()?
}

pub fn account_of(uid: u32) -> Option<User> {
    User::from_uid(uid.into()).ok()?
}

/// Empty for root, which needs no groups, and cannot have any on a rootless node.
pub fn supplementary_groups(user: &User) -> Vec<u32> {
    #[cfg(target_os = "linux")]
    let groups =
        std::ffi::CString::new(user.name.as_str()).ok().and_then(|name| unistd::getgrouplist(&name, user.gid).ok());
    // A Mac's groups mean nothing on a node.
    #[cfg(not(target_os = "linux"))]
    let groups: Option<Vec<unistd::Gid>> = None;
    groups.into_iter().flatten().filter(|gid| *gid != user.gid && !user.uid.is_root()).map(u32::from).collect()
}

/// The probable owner of a personal crontab: the user after whom a spool file is named, or else the caller.
pub fn owner(file: &Path) -> String {
    let is_spooled = ["crontabs", "spool/cron", "cron/tabs"].iter().any(|directory| is_in_directory(file, directory));
    let uid = unistd::getuid().as_raw();
    let named = file.file_name().filter(|_| is_spooled).map(|name| name.display().to_string());
    named.or_else(|| account_of(uid).map(|user| user.name)).unwrap_or_else(|| uid.to_string())
}

pub fn has_program(name: &str) -> bool {
    let path = std::env::var("PATH").unwrap_or_default() + ":/usr/sbin:/usr/bin:/sbin:/bin";
    path.split(':').any(|directory| Path::new(directory).join(name).is_file())
}

/// The variables other than `PATH` that PAM sets for cron's commands.
pub fn pam_variables() -> Vec<String> {
    let bytes = std::fs::read("/etc/environment").unwrap_or_default();
    let text = text_file::decode(&bytes);
    let names =
        text.lossy().lines().filter_map(|line| Some(line.trim().trim_start_matches("export ").split_once('=')?.0));
    names.filter(|name| *name != "PATH" && !name.starts_with('#')).map(str::to_owned).collect()
}

/// Why cron runs nothing from this file. Renaming a file in `cron.d` is a common way to disable it.
pub fn why_ignored(file: &Path, content: &[u8], dialect: Dialect) -> Option<&'static str> {
    let name = file.file_name()?.to_string_lossy();
    let is_skipped = match dialect {
        Dialect::Debian => !name.chars().all(|c| c.is_ascii_alphanumeric() || "-_".contains(c)),
        _ => {
            name.starts_with(['.', '#']) || ["~", ".rpmsave", ".rpmorig", ".rpmnew"].iter().any(|it| name.ends_with(it))
        }
    };
    if is_skipped && is_in_directory(file, "cron.d") {
        return Some("because of its name");
    }
    let last_line = content.rsplit(|byte| *byte == b'\n').next()?.trim_ascii();
    let is_unterminated = !last_line.is_empty() && !last_line.starts_with(b"#");
    (dialect == Dialect::Debian && is_system_crontab(file) && is_unterminated)
        .then_some("because it has no final newline")
}

/// Whether cron would read this file with a user column. This also holds for a copy of `/etc` elsewhere.
pub fn is_system_crontab(path: &Path) -> bool {
    is_in_directory(path, "cron.d") || (is_in_directory(path, "etc") && path.ends_with("crontab"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_location_of_a_file_says_how_cron_treats_it() {
        for (file, content, dialect, is_ignored) in [
            ("/etc/cron.d/a.disabled", "x\n", Dialect::Debian, true),
            ("/etc/cron.d/a.disabled", "x\n", Dialect::Cronie, false),
            ("/etc/cron.d/a.rpmsave", "x\n", Dialect::Cronie, true),
            ("/etc/crontab", "x", Dialect::Debian, true),
            ("/home/a.txt", "x", Dialect::Debian, false),
        ] {
            assert_eq!(why_ignored(file.as_ref(), content.as_bytes(), dialect).is_some(), is_ignored, "{file}");
        }
        assert_eq!(owner("/var/spool/cron/crontabs/alice".as_ref()), "alice");
        assert_eq!(dialect("/mnt/etc/crontabs/root".as_ref()), Dialect::Busybox);
    }

    #[test]
    fn each_source_of_the_zone_overrides_the_next() {
        let directory = tempfile::tempdir().unwrap();
        let (etc, localtime) = (directory.path(), directory.path().join("localtime"));
        assert_eq!(zone_in(None, etc).unwrap(), "UTC");
        std::fs::write(&localtime, "TZif").unwrap();
        assert_eq!(zone_in(None, etc), Err(Error::Unnamed));
        std::fs::write(etc.join("timezone"), "Asia/Tokyo\n").unwrap();
        assert_eq!(zone_in(None, etc).unwrap(), "Asia/Tokyo");
        std::fs::remove_file(&localtime).unwrap();
        std::os::unix::fs::symlink("../usr/share/zoneinfo/posix/Europe/Berlin", &localtime).unwrap();
        assert_eq!(zone_in(None, etc).unwrap(), "Europe/Berlin");
        assert_eq!(zone_in(Some(&format!(":{}", localtime.display())), etc).unwrap(), "Europe/Berlin");
        assert_eq!(zone_in(Some(":/usr/share/zoneinfo/America/Lima"), etc).unwrap(), "America/Lima");
        assert_eq!(zone_in(Some(""), etc).unwrap(), "UTC");
        assert!(matches!(zone_in(Some("CET-1CEST"), etc), Err(Error::Unknown { origin: "TZ", .. })));
    }
}
