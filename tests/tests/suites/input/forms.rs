//! kubectl, `job submit` and REST give the same object for the same text.

use axum::http::Request;
use kube::config::{KubeConfigOptions, Kubeconfig};
use serde_json::{Value, json};
use tests::cluster::{Client, Cluster};

use super::{job, submit};

const YAML: &str = "application/yaml";
const APPLY: &str = "application/apply-patch+yaml";

struct Response {
    code: u16,
    warnings: String,
    body: String,
}

/// Sends `body` to `jobs` followed by `path`.
fn rest(client: &Client, method: &str, path: &str, media_type: &str, body: &[u8]) -> Response {
    let url = format!("/apis/batch/v1/namespaces/{}/jobs{path}", client.namespace);
    let request = Request::builder().method(method).uri(url).header("content-type", media_type);
    send(client, request.body(body.to_vec()).unwrap())
}

fn send(client: &Client, request: Request<Vec<u8>>) -> Response {
    tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap().block_on(async {
        let kubeconfig = Kubeconfig::read_from(client.kubeconfig()).unwrap();
        let config = kube::Config::from_custom_kubeconfig(kubeconfig, &KubeConfigOptions::default()).await.unwrap();
        let rest = kube::Client::try_from(config).unwrap();
        let (head, body) = rest.send(request.map(Into::into)).await.unwrap().into_parts();
        let warnings = head.headers.get_all("warning").iter().map(|value| value.to_str().unwrap()).collect();
        let body = String::from_utf8(body.collect_bytes().await.unwrap().to_vec()).unwrap();
        Response { code: head.status.as_u16(), warnings, body }
    })
}

/// What follows the container of a Job, where its value ends up in the Pod's spec, and that value.
fn forms() -> Vec<(String, &'static str, Value)> {
    let args = "/containers/0/args";
    let volume = "      volumes: [{name: v, secret: {secretName: s, defaultMode: 0755}}]\n";
    let merge = "        resources:\n          limits: &all {cpu: 2}\n          requests: {cpu: 1, <<: *all}\n";
    vec![
        (volume.to_owned(), "/volumes/0/secret/defaultMode", json!(493)),
        (merge.to_owned(), "/containers/0/resources/requests/cpu", json!("2")),
        (format!("{}        args: [a]\n", "        # args: [old]\n".repeat(300)), args, json!(["a"])),
        ("        args: [a]\n---\n".to_owned(), args, json!(["a"])),
        ("        args: [a]\n        args: [b]\n".to_owned(), args, json!(["b"])),
        ("        args: [\n        \"a\",\n        b\n        ]\n".to_owned(), args, json!(["a", "b"])),
        ("        args: [cat, -, 2026-01-01]\n".to_owned(), args, json!(["cat", "-", "2026-01-01"])),
        ("        args:\r\n        - |\r\n          é".to_owned(), args, json!(["é\n"])),
        ("        stdin: yes\n".to_owned(), "/containers/0/stdin", json!(true)),
        ("      activeDeadlineSeconds: 1_000.0\n".to_owned(), "/activeDeadlineSeconds", json!(1000)),
        ("      nodeSelector: {1: a, on: b}\n".to_owned(), "/nodeSelector", json!({"1": "a", "true": "b"})),
    ]
}

#[test]
fn every_client_reads_the_same_values() {
    let client = Cluster::shared("forms");
    let forms = forms();
    let manifests = |sender: &str| -> Vec<(String, String)> {
        let named = forms.iter().enumerate().map(|(index, (tail, ..))| (format!("{sender}-{index}"), tail));
        named.map(|(name, tail)| (name.clone(), job(&name) + tail)).collect()
    };
    let stream = |sender| manifests(sender).into_iter().map(|(_, text)| text).collect::<Vec<_>>().join("\n---\n");
    let utf16 = |text: &str| format!("\u{feff}{text}").encode_utf16().flat_map(u16::to_le_bytes).collect::<Vec<u8>>();

    client.kubectl_with(&["create", "-f", "-"], &stream("kubectl")).ok();
    submit(&client, stream("submit"), &[]).ok();
    submit(&client, utf16(&stream("wide")), &[]).ok();
    for ((posted, text), (applied, patch)) in manifests("post").into_iter().zip(manifests("apply")) {
        let created = rest(&client, "POST", "", YAML, &utf16(&text));
        assert_eq!(created.code, 201, "{posted}: {}", created.body);
        let created = rest(&client, "PATCH", &format!("/{applied}?fieldManager=test"), APPLY, patch.as_bytes());
        assert_eq!(created.code, 201, "{applied}: {}", created.body);
    }

    let jobs = client.list("jobs", "");
    assert_eq!(jobs.len(), 5 * forms.len());
    for job in jobs {
        let name = job["metadata"]["name"].as_str().unwrap();
        let (_, pointer, expected) = &forms[name.split_once('-').unwrap().1.parse::<usize>().unwrap()];
        assert_eq!(job["spec"]["template"]["spec"].pointer(pointer), Some(expected), "{name}");
    }
}

#[test]
fn duplicate_keys_follow_field_validation() {
    let client = Cluster::shared("duplicates");
    let text = job("a") + "        image: second\n";
    let duplicate = r#"duplicate field \"spec.template.spec.containers[0].image\""#;
    let post =
        |mode: &str| rest(&client, "POST", &format!("?dryRun=All&fieldValidation={mode}"), YAML, text.as_bytes());
    let (strict, warn, ignore) = (post("Strict"), post("Warn"), post("Ignore"));
    assert_eq!((strict.code, warn.code, ignore.code), (400, 201, 201));
    assert!(strict.body.contains(duplicate), "{}", strict.body);
    assert!(warn.warnings.contains(duplicate), "{}", warn.warnings);
    assert!(ignore.warnings.is_empty(), "{}", ignore.warnings);
    let applied = rest(&client, "PATCH", "/a?fieldManager=a&fieldValidation=Strict", APPLY, text.as_bytes());
    assert!(applied.code == 400 && applied.body.contains(duplicate), "{}", applied.body);

    let submitted = submit(&client, &text, &[]);
    assert!(submitted.stderr.starts_with(&format!("Warning: {}", duplicate.replace('\\', ""))), "{submitted}");
    submitted.ok();
    let stored = client.kubectl(&["get", "job", "a", "-o", "yaml", "--show-managed-fields=false"]).ok();
    let repeated = stored.replace("\n  suspend: true", "\n  suspend: false\n  suspend: true");
    let repeated: String = repeated.split_inclusive('\n').filter(|line| !line.contains("resourceVersion")).collect();
    let updated = rest(&client, "PUT", "/a?fieldValidation=Strict", YAML, repeated.as_bytes());
    assert!(updated.code == 400 && updated.body.contains("duplicate field"), "{}", updated.body);
}

#[test]
fn unreadable_text_is_refused_with_its_position() {
    let client = Cluster::shared("unreadable");
    for (tail, expected) in [
        (&b"        args: [caf\xe9]\n"[..], "line 13, column 19: the text is not valid UTF-8"),
        (b"\targs: [a]\n", "line 13, column 1: found a tab"),
        (b"        args: [\"a]\n", "line 13, column 16: the quote is not closed"),
    ] {
        let text = [job("a").as_bytes(), tail].concat();
        let said = submit(&client, &text, &[]).fails(1);
        assert!(said.contains(&format!("stdin: {expected}")), "{said}");
        for refused in
            [rest(&client, "POST", "", YAML, &text), rest(&client, "PATCH", "/a?fieldManager=a", APPLY, &text)]
        {
            assert!(refused.code == 400 && refused.body.contains(expected), "{}", refused.body);
        }
    }
    let two = rest(&client, "POST", "", YAML, format!("{}---\n{}", job("a"), job("b")).as_bytes());
    assert!(two.code == 400 && two.body.contains("line 14, column 1: found a second document"), "{}", two.body);
    assert!(client.list("jobs", "").is_empty());
}

#[test]
fn printed_yaml_reads_back_unchanged() {
    let client = Cluster::shared("printed");
    let args = ["0755", "0o17", "0X1f", "08", "1_000", "1e3", ".5", "y", "N", "on", "~", "<<", "-", "a:", " a\n b"];
    submit(&client, format!("{}        args: {}", job("a"), json!(args)), &[]).ok();
    let printed = client.raftsman(&["job", "list", "-o", "yaml"]).ok();
    let read = client.kubectl_with(&["label", "--local", "-f", "-", "-o", "json", "a=b"], &printed).ok();
    let read: Value = serde_json::from_str(&read).unwrap();
    assert_eq!(read["spec"]["template"]["spec"]["containers"][0]["args"], json!(args));
}

#[test]
fn the_yaml_of_rest_and_of_the_cli_reads_back_unchanged() {
    let client = Cluster::shared("yaml-output");
    let long = "two  blanks ".repeat(20);
    let blanks = ["\n", "\n\n", " a\nb", "a\n\n", "a\n ", "a\r\n", "\ta\n", "\x1b[0m", "a\n---\nb", &long];
    let words = ["yes", "1e3", "0o7", "1_", "1:30", "~", "2026-01-01", "<<", "a:"];
    let args = json!([&blanks[..], &words[..]].concat());
    assert_eq!(rest(&client, "POST", "", YAML, format!("{}        args: {args}\n", job("a")).as_bytes()).code, 201);

    let url = format!("/apis/batch/v1/namespaces/{}/jobs/a", client.namespace);
    let served = send(&client, Request::get(url).header("accept", YAML).body(Vec::new()).unwrap()).body;
    for yaml in [served, client.raftsman(&["job", "get", "a", "-o", "yaml"]).ok()] {
        assert!(yaml.starts_with("apiVersion: batch/v1\n"), "{yaml}");
        let by_kubectl = client.kubectl_with(&["label", "--local", "-f", "-", "-o", "json", "read=yes"], &yaml).ok();
        // The controller may have changed the Job since.
        let unconditional: String = yaml.split_inclusive('\n').filter(|it| !it.contains("resourceVersion:")).collect();
        let by_server = rest(&client, "PUT", "/a?dryRun=All", YAML, unconditional.as_bytes()).body;
        for read in [by_kubectl, by_server] {
            let job: Value = serde_json::from_str(&read).unwrap();
            assert_eq!(job["spec"]["template"]["spec"]["containers"][0]["args"], args, "{yaml}\n{read}");
        }
    }
}
