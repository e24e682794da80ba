//! The tokens of Pods, and tokens in Secrets.

use base64::Engine;
use base64::engine::general_purpose::{STANDARD, URL_SAFE_NO_PAD};
use ring::rand::SystemRandom;
use ring::signature::{ECDSA_P256_SHA256_FIXED_SIGNING, EcdsaKeyPair};
use serde_json::{Value, json};
use tests::cluster::{Client, Cluster};
use tests::patience::{eventually, seconds};

use super::{user_name, whoami};

fn token_secret(name: &str, account: &str) -> Value {
    let metadata = json!({"name": name, "annotations": {"kubernetes.io/service-account.name": account}});
    json!({"apiVersion": "v1", "kind": "Secret", "type": "kubernetes.io/service-account-token", "metadata": metadata})
}

/// Waits until the Secret has this key.
fn value(client: &Client, secret: &str, key: &str) -> String {
    let secret = client.wait_for("secret", secret, seconds(60), |secret| secret["data"][key].is_string());
    String::from_utf8(STANDARD.decode(secret["data"][key].as_str().unwrap()).unwrap()).unwrap()
}

#[track_caller]
fn wait_until_rejected(client: &Client, token: &str) {
    eventually(seconds(60), || match client.kubectl_as(token, &["get", "--raw", "/api"]) {
        ran if ran.stderr.contains("Unauthorized") => Ok(()),
        ran => Err(ran.to_string()),
    });
}

#[test]
fn a_token_in_a_secret_lasts_until_the_secret_or_its_account_is_deleted() {
    let client = Cluster::shared("token-secrets");
    client.create(&token_secret("orphan", "nobody"));
    // In a manifest, the Secret may come first.
    let account = json!({"apiVersion": "v1", "kind": "ServiceAccount", "metadata": {"name": "ci"}});
    client.create(&json!({"apiVersion": "v1", "kind": "List", "items": [token_secret("first", "ci"), account]}));
    let created =
        client.kubectl_with(&["create", "-f", "-", "-o", "json"], &token_secret("second", "ci").to_string()).ok();
    assert!(!created.contains("\"data\""), "creating a Secret does not reveal its token: {created}");
    let [first, second] = ["first", "second"].map(|secret| value(&client, secret, "token"));
    assert_eq!(value(&client, "first", "namespace"), client.namespace);
    assert_eq!(value(&client, "first", "ca.crt"), client.get("configmap", "kube-root-ca.crt")["data"]["ca.crt"]);
    assert_eq!(whoami(&client, &first, &[]).unwrap()["username"], user_name(&client, "ci"));
    assert!(claims(&first)["exp"].is_null());

    client.patch("secret", "first", &json!({"data": {"token": null}}));
    let replaced = value(&client, "first", "token");
    wait_until_rejected(&client, &first);
    whoami(&client, &replaced, &[]).unwrap();
    client.delete("secret", "first");
    wait_until_rejected(&client, &replaced);
    whoami(&client, &second, &[]).unwrap();

    client.delete("serviceaccount", "ci");
    client.kubectl(&["create", "serviceaccount", "ci"]).ok();
    wait_until_rejected(&client, &second);
    ["second", "orphan"].iter().for_each(|name| client.wait_until_gone("secret", name, seconds(60)));
}

fn claims(token: &str) -> Value {
    serde_json::from_slice(&URL_SAFE_NO_PAD.decode(token.split('.').nth(1).unwrap()).unwrap()).unwrap()
}

/// The token as the cluster would have issued it 25 hours earlier.
fn backdated(client: &Client, token: &str) -> String {
    let mut claims = claims(token);
    for time in ["iat", "exp"] {
        claims[time] = json!(claims[time].as_i64().unwrap() - 25 * 3600);
    }
    let pem = std::fs::read_to_string(client.data().join("pki/sa.key")).unwrap();
    let der: String = pem.lines().filter(|line| !line.starts_with("-----")).collect();
    let random = SystemRandom::new();
    let key =
        EcdsaKeyPair::from_pkcs8(&ECDSA_P256_SHA256_FIXED_SIGNING, &STANDARD.decode(der).unwrap(), &random).unwrap();
    let signed = format!("{}.{}", token.split('.').next().unwrap(), URL_SAFE_NO_PAD.encode(claims.to_string()));
    format!("{signed}.{}", URL_SAFE_NO_PAD.encode(key.sign(&random, signed.as_bytes()).unwrap()))
}

#[test]
fn a_token_that_a_pod_reads_once_works_as_long_as_the_pod_runs() {
    let directory = tempfile::tempdir().unwrap();
    tests::image::busybox_root(&directory.path().join("app"));
    let cluster = Cluster::start(&["--image-root", &format!("app={}", directory.path().join("app").display())]);
    let client = cluster.client();
    let script =
        "cat /var/run/secrets/kubernetes.io/serviceaccount/token; echo; until [ -e /tmp/end ]; do sleep 0.1; done";
    let spec = json!({"restartPolicy": "Never", "containers": [{"name": "main", "image": "app", "command": ["sh", "-c", script]}]});
    client.create(&json!({"apiVersion": "v1", "kind": "Pod", "metadata": {"name": "p"}, "spec": spec}));
    let pod = client.wait_for_pod("p", "Running");
    let token = eventually(seconds(60), || {
        client.logs("p", None)?.strip_suffix('\n').map(str::to_owned).ok_or("no token yet".to_owned())
    });
    let extra = &whoami(&client, &token, &[]).unwrap()["extra"];
    assert_eq!(extra["authentication.kubernetes.io/pod-uid"][0], pod["metadata"]["uid"]);
    assert_eq!(extra["authentication.kubernetes.io/node-name"][0], pod["spec"]["nodeName"]);

    let day_old = backdated(&client, &token);
    assert_eq!(whoami(&client, &day_old, &[]).unwrap()["username"], user_name(&client, "default"));
    // Other tokens expire, even if they are bound to the Pod.
    let requested =
        client.kubectl(&["create", "token", "default", "--bound-object-kind=Pod", "--bound-object-name=p"]).ok();
    whoami(&client, requested.trim(), &[]).unwrap();
    wait_until_rejected(&client, &backdated(&client, requested.trim()));

    // The Pod may end before exec reports its exit code.
    client.kubectl(&["exec", "p", "--", "touch", "/tmp/end"]);
    client.wait_for_pod("p", "Succeeded");
    wait_until_rejected(&client, &day_old);
    whoami(&client, &token, &[]).unwrap();
    client.delete("pod", "p");
    wait_until_rejected(&client, &token);
}
