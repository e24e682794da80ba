//! What the import takes from the machine that it runs on.

use std::path::Path;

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
    } else if let Ok(text) = std::fs::read_to_string(etc.join("timezone")) {
        ("/etc/timezone", text.trim().to_owned())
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

pub fn dialect() -> Dialect {
    if Path::new("/etc/debian_version").exists() { Dialect::Debian } else { Dialect::Cronie }
}

/// The UID and GID of a user.
pub fn account(name: &str) -> Option<(u32, u32)> {
    nix::unistd::User::from_name(name).ok()?.map(|user| (user.uid.as_raw(), user.gid.as_raw()))
}

/// Whether cron would read this file with a user column. This also holds for a copy of `/etc` elsewhere.
pub fn is_system_crontab(path: &Path) -> bool {
    let is_system =
        |path: &Path| path.ends_with("etc/crontab") || path.parent().is_some_and(|it| it.ends_with("cron.d"));
    std::path::absolute(path).is_ok_and(|path| is_system(&path))
}

#[cfg(test)]
mod tests {
    use super::*;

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
