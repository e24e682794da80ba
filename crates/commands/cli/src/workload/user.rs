//! `--user USER[:GROUP]`. A Pod takes only numbers, so names are looked up on this machine.

use nix::unistd;

/// The API's limit for `runAsUser` and `runAsGroup`.
const ID_MAX: u32 = i32::MAX.unsigned_abs();

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct User {
    pub uid: u32,
    /// `None`: the group that the image gives this UID, or else 0.
    pub gid: Option<u32>,
}

#[derive(Debug, PartialEq, thiserror::Error)]
pub enum Error {
    #[error("expected USER or USER:GROUP, each a name or a number up to {ID_MAX}, such as 1000:1000")]
    Syntax,
    #[error("this machine has no {0} {1:?}; for a {0} of the image, pass its number")]
    Unknown(&'static str, String),
}

/// A user name implies its primary group.
pub fn parse(text: &str) -> Result<User, Error> {
    let (user, group) = text.split_once(':').map_or((text, None), |(user, group)| (user, Some(group)));
    let gid = group.map(group_id).transpose()?;
    if let Some(uid) = number(user)? {
        return Ok(User { uid, gid });
    }
    let found = unistd::User::from_name(user).ok().flatten().ok_or_else(|| Error::Unknown("user", user.to_owned()))?;
    Ok(User { uid: found.uid.as_raw(), gid: gid.or(Some(found.gid.as_raw())) })
}

fn group_id(group: &str) -> Result<u32, Error> {
    let named = || Some(unistd::Group::from_name(group).ok()??.gid.as_raw());
    number(group)?.or_else(named).ok_or_else(|| Error::Unknown("group", group.to_owned()))
}

/// `None`: it is a name.
fn number(text: &str) -> Result<Option<u32>, Error> {
    if text.contains(char::is_alphabetic) && !text.contains(':') {
        return Ok(None);
    }
    text.parse().ok().filter(|id| *id <= ID_MAX).map(Some).ok_or(Error::Syntax)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numbers_and_local_names_are_accepted() {
        for (text, uid, gid) in [("7", 7, None), ("7:8", 7, Some(8)), ("root", 0, Some(0)), ("7:root", 7, Some(0))] {
            assert_eq!(parse(text), Ok(User { uid, gid }), "{text}");
        }
        for text in ["", ":", "7:", ":7", "-1", "2147483648", "1:2:3"] {
            assert_eq!(parse(text), Err(Error::Syntax), "{text}");
        }
        assert_eq!(parse("no-such-user"), Err(Error::Unknown("user", "no-such-user".into())));
    }
}
