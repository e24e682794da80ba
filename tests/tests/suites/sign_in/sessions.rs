//! What a session needs, what it may do, and what ends it.

use serde_json::{Value, json};
use tests::cluster::{Client, Cluster};
use tests::patience::{eventually, seconds};
use tests::process::{Ran, binary};

use super::{CODE, NAMESPACES, SESSION, Site, new_code, ui};

/// Lets `subject` (`--user=NAME` or `--serviceaccount=...`) view the client's namespace.
fn grant_view(client: &Client, name: &str, subject: &str) {
    client.kubectl(&["create", "rolebinding", name, "--clusterrole=view", subject]).ok();
}

fn account_token(client: &Client, name: &str) -> String {
    client.kubectl(&["create", "serviceaccount", name]).ok();
    grant_view(client, name, &format!("--serviceaccount={}:{name}", client.namespace));
    client.kubectl(&["create", "token", name]).ok()
}

fn raftsman(args: &[&str]) -> String {
    Ran::run(std::process::Command::new(binary("raftsman")).args(args)).ok()
}

#[test]
fn a_code_works_once_and_a_session_needs_both_halves_and_its_own_origin() {
    let client = Cluster::shared("halves");
    let (site, code) = (Site::api(&client), new_code(&client));
    assert_eq!(site.with("Origin: https://evil.example").redeem(&code).status, 403);
    let signed_in = site.redeem(&code);
    let session = signed_in.session();
    assert!(signed_in.header("set-cookie").ends_with("; Path=/; Max-Age=43200; HttpOnly; SameSite=Strict; Secure"));
    assert_eq!(signed_in.header("cache-control"), "no-store");
    assert!(site.redeem(&code).json(401)["message"].as_str().unwrap().contains("raftsman ui"));

    let page = site.in_session(&session);
    let me = page.get(SESSION).json(200);
    assert!(me["user"] == "admin" && me["expires"].is_string(), "{me}");
    let other = site.redeem(&new_code(&client)).session();
    for path in [NAMESPACES, "/ui/api/me", SESSION] {
        assert_eq!(
            page.with("Sec-Fetch-Site: same-origin").with(&format!("Origin: {}", site.url)).get(path).status,
            200
        );
        // The cookie is all that a web server on another port of this host is sent.
        assert_eq!(site.with(&session.cookie).get(path).status, if path == NAMESPACES { 403 } else { 401 });
        assert_eq!(site.with(&session.key).get(path).status, 401);
        assert_eq!(site.with(&session.cookie).with(&other.key).get(path).status, 401);
        for foreign in
            ["Origin: https://127.0.0.1:1", "Origin: null", "Sec-Fetch-Site: same-site", "Sec-Fetch-Site: cross-site"]
        {
            assert_eq!(page.with(foreign).get(path).status, 403, "{foreign} {path}");
        }
    }
    assert_eq!(site.with("Sec-Fetch-Site: cross-site").get("/ui/jobs/default/a").status, 200, "a link in a chat");
    let cookie = session.cookie.split_once('=').unwrap().1;
    assert_eq!(site.with_token(cookie).get(NAMESPACES).status, 401);
    assert_eq!(site.redeem(cookie).status, 401);
    assert_eq!(site.with(&session.cookie).request(SESSION, &["--request", "DELETE"]).status, 401);

    // Consoles on one host share the browser's cookies.
    let jar = site.with(&format!("{}; {}", other.cookie, session.cookie.trim_start_matches("Cookie: ")));
    assert_eq!([&session, &other].map(|each| jar.with(&each.key).get(NAMESPACES).status), [200, 200]);

    // A session cannot renew itself, and RPCs, some of which issue credentials, ignore it.
    assert_eq!((page.post(CODE, &json!({})).status, page.post(SESSION, &json!({})).status), (403, 401));
    let rpc =
        page.with("Content-Type: application/grpc").request("/raftsman.v1.UserService/CreateToken", &["--data", ""]);
    assert!(rpc.header("grpc-status") == "7" && rpc.header("grpc-message").contains("anonymous"), "{rpc:?}");

    // Signing in again replaces the session, but only on success.
    assert_eq!((page.redeem(&code).status, page.get(SESSION).status), (401, 200));
    let replacement = page.redeem(&new_code(&client)).session();
    assert_eq!(page.get(SESSION).status, 401);

    let page = site.in_session(&replacement);
    let stream = page.watch(&client.namespace);
    let signed_out = page.request(SESSION, &["--request", "DELETE"]);
    assert!(signed_out.status == 200 && signed_out.header("set-cookie").contains("=; Path=/; Max-Age=0"));
    assert_eq!((page.get(NAMESPACES).status, site.in_session(&other).get(NAMESPACES).status), (401, 200));
    stream.wait_until_cut();

    let is_sign_out = |event: &Value| event["verb"] == "delete" && event["objectRef"]["resource"] == "consolesessions";
    let audit = eventually(seconds(60), || {
        let text = std::fs::read_to_string(client.data().join("audit/audit.log")).unwrap();
        let mut events = text.lines().filter_map(|line| serde_json::from_str::<Value>(line).ok());
        let is_logged = events.any(|event| is_sign_out(&event) && event["objectRef"]["name"] == "admin");
        is_logged.then_some(text).ok_or_else(|| "no event for signing out".to_owned())
    });
    let logs = audit + &std::fs::read_to_string(client.data().with_file_name("dev.log")).unwrap();
    assert!(logs.contains(r#""resource":"consolecodes""#));
    for secret in [&code, cookie, session.key.split_once(' ').unwrap().1] {
        assert!(!logs.contains(secret));
    }
}

#[test]
fn a_session_its_streams_and_its_codes_end_with_the_token() {
    let client = Cluster::shared("revoked");
    let (site, directory) = (Site::api(&client), tempfile::tempdir().unwrap());
    let pki = client.data().join("pki").display().to_string();
    let kubeconfig = directory.path().join("kubeconfig").display().to_string();
    client.raftsman(&["user", "add", "console-user", "--role", "view", "--out", &kubeconfig]).ok();
    let of_user = ["config", "view", "--raw", "-o=jsonpath={.users[0].user.token}", "--kubeconfig", &kubeconfig];
    let of_user = client.kubectl_anywhere(&of_user).ok();
    let of_file = raftsman(&["token", "create", "--pki-dir", &pki, "--user", "console-file"]);
    grant_view(&client, "file", "--user=console-file");
    let listed = raftsman(&["token", "list", "--pki-dir", &pki]);
    let file_id = listed.lines().find(|line| line.contains("console-file")).unwrap().split(' ').next().unwrap();

    let cases: [(&str, &dyn Fn() -> String); 3] = [
        // By its ID, so that the user keeps the role and only the session's end can cut the stream.
        (&of_user, &|| {
            let mut command = std::process::Command::new(binary("raftsman"));
            command.args(["user", "revoke", "console-user", "--token", &of_user[4..12]]);
            Ran::run(command.env("RAFTSMAN_KUBECONFIG", client.kubeconfig())).ok()
        }),
        (&account_token(&client, "viewer"), &|| client.kubectl(&["delete", "serviceaccount", "viewer"]).ok()),
        (&of_file, &|| raftsman(&["token", "revoke", "--pki-dir", &pki, file_id])),
    ];
    for (token, revoke) in cases {
        let page = site.in_session(&site.sign_in(token));
        let code = site.with_token(token).post(CODE, &json!({})).json(201);
        let stream = page.watch(&client.namespace);
        for other in ["/api/v1/namespaces/default/pods", "/apis/batch/v1/jobs", "/metrics"] {
            assert_eq!(page.get(other).status, 403, "{other}");
        }
        assert_eq!(page.with("Impersonate-User: admin").get("/ui/api/me").status, 403);
        revoke();
        page.wait_for(SESSION, 401);
        stream.wait_until_cut();
        assert_eq!(site.redeem(code["code"].as_str().unwrap()).status, 401);
        assert_eq!(site.with_token(token).post(SESSION, &json!({})).status, 401);
    }
}

#[test]
fn only_people_and_service_accounts_sign_in_and_what_they_store_is_bounded() {
    let client = Cluster::shared("bounded");
    let site = Site::api(&client);
    assert_eq!((site.post(CODE, &json!({})).status, site.post(SESSION, &json!({})).status), (401, 401));
    for (body, status) in
        [("secret", 400), (r#"{"code": 1}"#, 400), (r#"{"token": "secret"}"#, 400), (r#"{"code": ""}"#, 401)]
    {
        let reply = site.request(SESSION, &["--json", body]);
        assert!(reply.status == status && !reply.body.contains("secret"), "{body}: {reply:?}");
    }
    assert_eq!(site.redeem(&"a".repeat(2000)).status, 413);

    let impersonator = site.with_token(&client.token()).with("Impersonate-User: bob");
    assert_eq!([CODE, SESSION].map(|path| impersonator.post(path, &json!({})).status), [403, 403]);
    let kubeconfigs = walkdir::WalkDir::new(client.data().join("pki")).into_iter().filter_map(Result::ok);
    let kubeconfigs = kubeconfigs.map(|entry| entry.path().display().to_string());
    let components: Vec<String> = kubeconfigs.filter(|path| path.ends_with(".kubeconfig")).collect();
    assert!(components.len() >= 2, "the control plane's and the node's: {components:?}");
    for kubeconfig in components {
        let said = Ran::run(&mut ui(&client, &["--kubeconfig", &kubeconfig, "--url", &site.url])).fails(4);
        assert!(said.contains("cannot sign in"), "{kubeconfig}: {said}");
    }

    // curl repeats the request for each number.
    let greedy = site.with_token(&account_token(&client, "greedy"));
    let codes = Ran::run(greedy.curl(&format!("{CODE}?n=[0-100]")).args(["--request", "POST"])).ok();
    let codes: Vec<Value> = serde_json::Deserializer::from_str(&codes).into_iter().map(Result::unwrap).collect();
    let redeemed = [0, 1, 100].map(|index| site.redeem(codes[index]["code"].as_str().unwrap()).status);
    assert_eq!(redeemed, [401, 201, 201], "the 101st code replaces the oldest");
}
