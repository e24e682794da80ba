//! `raftsman credential` with tokens and sessions, and what the audit log says about them.

mod block;

use serde_json::Value;
use tests::patience::wait_until;
use tests::team::Team;

use super::{SESSION, Site, new_code};

#[test]
fn each_credential_is_listed_audited_and_revoked_by_itself() {
    let team = Team::start();
    let (admin, run) = (team.admin(), |line: &str| team.raftsman(&line.split(' ').collect::<Vec<_>>()).ok());
    let site = Site::api(&admin);
    let logged = |parts: &[&str]| {
        let log = || std::fs::read_to_string(admin.data().join("audit/audit.log")).unwrap_or_default();
        wait_until(&format!("an event has {parts:?}"), || {
            log().lines().any(|line| parts.iter().all(|part| line.contains(part)))
        });
    };
    let id_of = |token: &str| {
        let path = r"jsonpath={.status.userInfo.extra.authentication\.kubernetes\.io/credential-id[0]}";
        admin.kubectl_as(token, &["auth", "whoami", "-o", path]).ok()
    };
    let [laptop, desk] = ["laptop", "desk"].map(|name| {
        let kubeconfig: Value = serde_saphyr::from_str(&run("user add ann -n default --role edit --out -")).unwrap();
        let token = kubeconfig["users"][0]["user"]["token"].as_str().unwrap().to_owned();
        admin.kubectl_as(&token, &["create", "configmap", name]).ok();
        logged(&[name, &id_of(&token), r#"decision":"allow""#, "allowed by RoleBinding"]);
        token
    });
    let [lost, kept] = [&laptop, &desk].map(|token| site.in_session(&site.sign_in(token)));
    let streams = [&lost, &kept].map(|session| session.watch("default"));
    let listed: Value = serde_json::from_str(&run("credential list --user ann -o json")).unwrap();
    let used: Vec<bool> = listed["items"].as_array().unwrap().iter().map(|item| item["lastUsed"].is_string()).collect();
    assert_eq!(used, [true; 4], "{listed}");

    let id = id_of(&laptop);
    run(&format!("user revoke ann --token {}", id.trim_start_matches("TOKEN=")));
    logged(&[&format!(r#"revoked-credential-ids":"{id}""#)]);
    let rejected = site.with_token(&laptop).get(SESSION).json(401);
    assert_eq!(rejected["details"]["causes"][0]["reason"], "CredentialRevoked", "{rejected}");
    logged(&[&id, r#""code":401"#]);
    assert_eq!((lost.get(SESSION).status, kept.get(SESSION).status), (401, 200));
    run(&format!("credential revoke {}", run("credential list --type session -o name").trim()));
    assert_eq!((kept.get(SESSION).status, site.with_token(&desk).get(SESSION).status), (401, 200));
    streams.into_iter().for_each(super::Stream::wait_until_cut);

    let requested = admin.kubectl(&["create", "token", "default"]).ok();
    for token in [desk.as_str(), requested.trim()] {
        let id = id_of(token);
        run(&format!("credential revoke --unlisted {id}"));
        assert_eq!(site.with_token(token).get(SESSION).status, 401);
        logged(&[&id, r#""code":401"#]);
    }
    let stream = site.in_session(&site.redeem(&new_code(&admin)).session()).watch("default");
    run(&format!("credential revoke {}", run("credential list --user admin --type certificate -o name").trim()));
    stream.wait_until_cut();
}
