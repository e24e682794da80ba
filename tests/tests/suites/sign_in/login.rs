//! `raftsman login` at providers with different policies, which `provider.py` imitates.

use std::fs;
use std::io::{BufRead, BufReader};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::UNIX_EPOCH;

use serde_json::{Value, json};
use tests::cluster::Daemon;
use tests::process::{Ran, assert_has, binary, text};
use tests::team::Team;

use super::first_line;

const BROWSER: &str = "--port=0";
const DEVICE: &str = "--device";
const USER: &str = "ann@example.com";

struct Sso {
    _provider: Daemon,
    team: Team,
}

impl Sso {
    fn start() -> Sso {
        let team = Team::prepare(tests::team::Setup::default());
        let mut command = Command::new("python3");
        command.args(["-c", include_str!("provider.py")]).current_dir(team.folder());
        let mut sso = Sso { _provider: Daemon::launch(team.folder(), "provider", command), team };
        std::os::unix::fs::symlink(binary("raftsman"), sso.at("raftsman")).unwrap();
        sso.policy(&json!({}));
        sso.launch("");
        sso.team.wait_ready("a");
        sso
    }

    /// `~` in a flag is the test's directory.
    fn launch(&mut self, flags: &str) {
        let issuer = first_line(self.team.folder(), "provider");
        let line = format!(
            "server --init --oidc-issuer-url={issuer} --oidc-client-id=console --oidc-ca-file=~/provider.crt \
             --oidc-username-claim=email --oidc-groups-claim=groups {flags}"
        );
        let line = line.replace('~', text(self.team.folder()));
        self.team.launch("a", &line.split_whitespace().collect::<Vec<_>>(), &[]);
    }

    fn at(&self, name: &str) -> PathBuf {
        self.team.folder().join(name)
    }

    /// Also clears the recorded requests.
    fn policy(&self, policy: &Value) {
        fs::write(self.at("new"), policy.to_string()).unwrap();
        fs::rename(self.at("new"), self.at("policy.json")).unwrap();
        fs::write(self.at("requests"), "").unwrap();
    }

    fn requests(&self, path: &str) -> Vec<Value> {
        let log = fs::read_to_string(self.at("requests")).unwrap();
        log.lines().map(|line| serde_json::from_str::<Value>(line).unwrap()).filter(|it| it["path"] == path).collect()
    }

    fn command(&self) -> Command {
        let (mut command, home) = (Command::new("raftsman"), self.team.folder());
        command.env_clear().env("PATH", home).env("HOME", home).env("KUBECONFIG", self.at("config")).arg("login");
        command
    }

    /// Follows the first link, and returns all output.
    #[track_caller]
    fn login(&self, flags: &[&str], code: i32) -> String {
        let mut command = self.command();
        command.arg(self.team.api_url("a")).arg("--certificate-authority").arg(self.at("a/pki/ca.crt")).args(flags);
        let mut child = command.stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap();
        let mut said = String::new();
        for line in BufReader::new(child.stderr.take().unwrap()).lines().map(Result::unwrap) {
            if line.starts_with("https://") && !said.contains("https://") {
                let args = ["--disable", "--location", "--noproxy", "*", &line, "--cacert"];
                Ran::run(Command::new("curl").args(args).arg(self.at("provider.crt")));
            }
            said = said + &line + "\n";
        }
        let output = child.wait_with_output().unwrap();
        assert_eq!(output.status.code(), Some(code), "{said}");
        said + &String::from_utf8_lossy(&output.stdout)
    }

    fn plugin(&self) -> Value {
        let config: Value = serde_saphyr::from_str(&fs::read_to_string(self.at("config")).unwrap()).unwrap();
        config["users"][0]["user"]["exec"].clone()
    }

    fn token_file(&self) -> PathBuf {
        self.plugin()["args"][2].as_str().unwrap().into()
    }

    /// Returns the warnings.
    #[track_caller]
    fn refresh(&self) -> String {
        let ran = Ran::run(self.command().arg("--get-token").arg(self.token_file()));
        assert_eq!(ran.code, Some(0), "{ran}");
        ran.stderr
    }
}

#[test]
fn the_defaults_adapt_to_scopes_and_consent() {
    let sso = Sso::start();
    let keycloak = json!({"unassigned": ["groups"], "online_only": true, "claims": {"groups": ["research"]}});
    for (policy, flows) in [
        (keycloak, &[BROWSER, DEVICE][..]),
        (json!({"unassigned": ["offline_access"]}), &[BROWSER, DEVICE]),
        (json!({"refuses_consent": true}), &[BROWSER]),
        (json!({"needs_consent": true}), &[BROWSER]),
    ] {
        sso.policy(&policy);
        for flow in flows {
            let said = sso.login(&[flow], 0) + &sso.refresh();
            assert!(said.contains("groups research") && !said.contains("Warning"), "{policy}: {said}");
        }
    }
    sso.policy(&json!({"needs_consent": true, "refuses_consent": true}));
    assert_has(&sso.login(&[BROWSER], 0), &["no refresh token"]);
}

#[test]
fn a_secret_is_sent_where_the_provider_reads_it() {
    let sso = Sso::start();
    for is_basic in [false, true] {
        sso.policy(&json!({"secrets": {"console": "s"}, "basic_only": is_basic}));
        sso.login(&[DEVICE, "--client-secret=s"], 0);
        sso.login(&[BROWSER], 0);
        sso.refresh();
        assert_has(&sso.login(&[BROWSER, "--client-secret="], 4), &["invalid_client", "--client-secret"]);
    }
}

#[test]
fn what_a_token_lacks_is_reported_with_its_remedy() {
    let sso = Sso::start();
    let overage = json!({"groups": null, "_claim_names": {"groups": "src1"}});
    for (claims, code, remedy) in [
        (overage.clone(), 0, "groups assigned to the application"),
        (json!({"groups": null}), 0, "--oidc-groups-claim"),
        (json!({"email_verified": false}), 4, "verify your email address"),
        (json!({"exp": 1}), 4, "clocks"),
        (json!({"email": null}), 4, "--oidc-username-claim"),
        (json!({"aud": "other", "azp": "console"}), 4, "--oidc-extra-audience"),
        (json!({"groups": vec!["g".repeat(40); 1200]}), 1, "larger than 64 KiB"),
        (json!({"groups": vec!["g".repeat(40); 1000]}), 0, "Signed in"),
    ] {
        sso.policy(&json!({"claims": claims}));
        assert_has(&sso.login(&[DEVICE], code), &[remedy]);
    }
    sso.policy(&json!({"claims": overage}));
    assert_has(&sso.refresh(), &["too many groups"]);
}

#[test]
fn changed_settings_reach_the_next_login() {
    let mut sso = Sso::start();
    sso.login(&[BROWSER], 0);
    for name in ["web", "desktop", "tv"] {
        fs::write(sso.at(name), name).unwrap();
    }
    sso.launch("--oidc-client-secret-file=~/web --oidc-cli-client-id=cli --oidc-cli-client-secret-file=~/web");
    assert_has(&sso.team.wait_exit("a").1, &["would publish"]);
    sso.launch(
        "--oidc-cli-client-id=cli --oidc-cli-client-secret-file=~/desktop --oidc-device-client-id=device \
         --oidc-device-client-secret-file=~/tv --oidc-scope=email,roles --oidc-auth-param=hd=a&b",
    );
    sso.team.wait_ready("a");
    sso.policy(&json!({"secrets": {"cli": "desktop", "device": "tv"}}));
    for (flow, path, client) in [(DEVICE, "/device_authorization", "device"), (BROWSER, "/authorization", "cli")] {
        sso.login(&[flow], 0);
        sso.refresh();
        let sent = &sso.requests(path)[0];
        assert_eq!([&sent["client_id"], &sent["scope"], &sent["hd"]], [client, "email openid roles", "a&b"]);
    }
    // The provider refuses any secret now, so this shows that the console's is not published.
    sso.launch("--oidc-client-secret-file=~/web --oidc-extra-audience=other");
    sso.team.wait_ready("a");
    sso.policy(&json!({"claims": {"aud": "other"}}));
    sso.login(&[BROWSER], 0);
}

#[test]
fn a_revoked_user_authenticates_again_and_a_blocked_one_cannot() {
    let sso = Sso::start();
    sso.login(&[BROWSER], 0);
    for flow in [BROWSER, DEVICE] {
        sso.team.raftsman(&["credential", "revoke", "--unlisted", "--user", USER]).ok();
        sso.policy(&json!({"ignores_prompt": true}));
        assert_has(&sso.login(&[flow], 4), &["was revoked", "sign out at https://"]);
        sso.policy(&json!({}));
        sso.login(&[flow], 0);
    }
    sso.policy(&json!({"claims": {"auth_time": null, "iat": UNIX_EPOCH.elapsed().unwrap().as_secs() + 3000}}));
    assert_has(&sso.team.raftsman(&["user", "revoke", USER]).stderr, &["single sign-on", "user block"]);
    sso.team.raftsman(&["user", "block", USER]).ok();
    assert_has(&sso.login(&[BROWSER], 4), &["is blocked"]);
    assert_eq!(sso.requests("/authorization").len(), 1);
    sso.team.raftsman(&["user", "unblock", USER]).ok();
    sso.login(&[BROWSER], 0);
}

#[test]
fn a_sign_in_outlasts_an_upgrade() {
    let sso = Sso::start();
    sso.login(&[BROWSER], 0);
    assert_eq!(Path::new(sso.plugin()["command"].as_str().unwrap()), sso.at("raftsman"));
    let saved: Value = serde_json::from_slice(&fs::read(sso.token_file()).unwrap()).unwrap();
    let only = |part: &str, keys: &[&str]| keys.iter().map(|key| (*key, saved[part][key].clone())).collect::<Value>();
    let released = json!({
        "registration": only("registration", &["issuer", "clientId", "clientSecret", "ca", "extraScopes"]),
        "tokens": only("tokens", &["idToken", "refreshToken"]),
    });
    fs::write(sso.token_file(), released.to_string()).unwrap();
    sso.refresh();
    assert_eq!(sso.requests("/token")[1]["scope"], sso.requests("/authorization")[0]["scope"]);
}

#[test]
fn a_valid_token_outlasts_a_refresh_that_yields_none() {
    let sso = Sso::start();
    sso.login(&[BROWSER], 0);
    sso.policy(&json!({"refuses_refresh_scope": true}));
    assert_eq!([sso.refresh(), sso.refresh()], ["", ""]);
    assert_eq!(sso.requests("/token").len(), 2, "one refresh, with and without scopes");

    sso.login(&[BROWSER], 0);
    sso.policy(&json!({}));
    fs::write(sso.at("hang"), "").unwrap();
    assert_eq!([sso.refresh(), sso.refresh()], ["", ""]);
    assert_eq!(sso.requests("/token").len(), 1);
}
