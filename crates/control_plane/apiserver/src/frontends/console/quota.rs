//! Bounds the number of sign-in codes, and of sessions, in the store.

use api::status::{self, StatusError};
use apiserver_core::auth::service_account::split_user_name;
use apiserver_core::auth::session::Stored;
use apiserver_core::storage::records::Record;

/// For one user. Another one replaces the oldest.
const USER_MAX: usize = 100;
/// For all ServiceAccounts of one namespace, because a tenant can create any number of those.
const NAMESPACE_MAX: usize = 200;
/// For the cluster. Admins can always sign in.
const CLUSTER_MAX: usize = 10_000;
/// Deletions in one transaction. etcd allows 128 operations.
const DELETIONS_MAX: usize = 64;

/// The keys to delete when `user` adds a record to `all`: the user's oldest beyond the limit, and expired ones.
///
/// # Errors
/// 429 if there is no room.
pub(super) fn make_room<'a>(
    all: &'a [Record<Stored>],
    user: &str,
    is_admin: bool,
    now: i64,
) -> Result<Vec<&'a str>, StatusError> {
    let (live, expired): (Vec<_>, Vec<_>) = all.iter().partition(|record| now < record.value.expires);
    let mut own: Vec<&Record<Stored>> = live.iter().copied().filter(|record| record.value.user == user).collect();
    own.sort_by_key(|record| record.revision);
    own.truncate((own.len() + 1).saturating_sub(USER_MAX));
    if own.is_empty() && !is_admin {
        let full = |holder: &str, most: usize| {
            let message =
                format!("{holder} reached the limit of {most} console sign-ins; wait until some have expired");
            Err(status::too_many_requests(message, 60))
        };
        let is_neighbor = |record: &&&Record<Stored>| namespace(&record.value.user) == namespace(user);
        if namespace(user).is_some() && live.iter().filter(is_neighbor).count() >= NAMESPACE_MAX {
            return full("the ServiceAccounts of this namespace have", NAMESPACE_MAX);
        }
        if live.len() >= CLUSTER_MAX {
            return full("the cluster has", CLUSTER_MAX);
        }
    }
    Ok(own.into_iter().chain(expired).take(DELETIONS_MAX).map(|record| record.key.as_str()).collect())
}

fn namespace(user: &str) -> Option<&str> {
    split_user_name(user).map(|(namespace, _)| namespace)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// They expire at second 100. The last one is the oldest.
    fn records(count: usize, user: impl Fn(usize) -> String) -> Vec<Record<Stored>> {
        let record = |index: usize| Record {
            key: index.to_string(),
            value: Stored { user: user(index), expires: 100, ..Stored::default() },
            revision: (count - index) as i64,
        };
        (0..count).map(record).collect()
    }

    #[test]
    fn a_user_replaces_only_its_own_oldest_and_what_has_expired() {
        let all = records(USER_MAX, |_| "ann".into());
        assert_eq!(make_room(&all, "ann", false, 99).unwrap(), [(USER_MAX - 1).to_string()]);
        assert!(make_room(&all[1..], "ann", false, 99).unwrap().is_empty());
        assert!(make_room(&all, "bob", false, 99).unwrap().is_empty());
        assert_eq!(make_room(&all, "bob", false, 100).unwrap().len(), DELETIONS_MAX);
    }

    #[test]
    fn a_full_namespace_or_cluster_locks_out_neither_other_tenants_nor_admins() {
        let all = records(NAMESPACE_MAX, |index| format!("system:serviceaccount:a:n{index}"));
        assert_eq!(make_room(&all, "system:serviceaccount:a:new", false, 0).unwrap_err().code(), 429);
        assert!(make_room(&all, "system:serviceaccount:b:new", false, 0).is_ok());
        let all = records(CLUSTER_MAX, |index| format!("user{index}"));
        assert_eq!(make_room(&all, "ann", false, 0).unwrap_err().code(), 429);
        assert!(make_room(&all, "admin", true, 0).is_ok());
    }
}
