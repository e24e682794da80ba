//! The Auth service of a store where authentication is off and nobody has been added.

use proto::authpb::UserAddOptions;
use proto::etcdserverpb::*;

use crate::peer::step::Step;

pub fn script() -> Vec<Step> {
    let login = |name: &str| AuthenticateRequest { name: name.into(), password: "x".into() };
    vec![Step::AuthStatus, Step::AuthEnable, Step::Authenticate(login("root")), Step::Authenticate(login(""))]
}

/// Adding somebody, which we refuse; not part of the script, for it would give etcd users that we don't have.
pub fn additions() -> Vec<Step> {
    let options = Some(UserAddOptions { no_password: true });
    vec![Step::UserAdd(AuthUserAddRequest { name: "someone".into(), options, ..Default::default() }), Step::UserList]
}
