use super::*;

const TEXT: &str = "
apiVersion: v1
kind: Config
current-context: dev
preferences: {}
clusters:
- name: raftsman
  cluster:
    server: https://127.0.0.1:6443,127.0.0.1:6444
    certificate-authority-data: LS0tCg==
    insecure-skip-tls-verify: false
contexts:
- name: other
  context: {cluster: nowhere, user: nobody}
- name: dev
  context:
    cluster: raftsman
    user: admin
    namespace: 2024
users:
- name: admin
  user:
    token: secret
- name: unused
  user: {exec: {command: aws}}
";

/// Reads the texts as one merged list. Next to each is a file `token` that holds its index.
fn merge(texts: &[&str]) -> Result<Config, String> {
    let directories: Vec<_> = texts.iter().map(|_| tempfile::tempdir().unwrap()).collect();
    let paths: Vec<PathBuf> = directories.iter().map(|directory| directory.path().join("config")).collect();
    for (index, (path, text)) in paths.iter().zip(texts).enumerate() {
        std::fs::write(path, text).unwrap();
        std::fs::write(path.with_file_name("token"), format!("{index}\n")).unwrap();
    }
    read(&paths, None).map_err(|error| error.to_string())
}

fn token(config: Config) -> String {
    let Identity::Token(token) = config.identity else { panic!("{config:?}") };
    token
}

#[test]
fn follows_the_current_context() {
    let config = merge(&[TEXT]).unwrap();
    assert_eq!(config.servers, ["https://127.0.0.1:6443", "https://127.0.0.1:6444"]);
    assert_eq!(config.ca.as_deref(), Some(b"---\n".as_slice()));
    assert_eq!(config.namespace.as_deref(), Some("2024"));
    assert_eq!(token(config), "secret");
}

#[test]
fn a_kubeconfig_and_its_files_may_come_from_any_editor() {
    let directory = tempfile::tempdir().unwrap();
    let paths = [directory.path().join("config")];
    let text = TEXT.replace("token: secret", "tokenFile: token").replace("authority-data: LS0tCg==", "authority: ca");
    let files = [("config", text.as_str()), ("token", "secret\n"), ("ca", "---")];
    let forms = files.map(|(name, text)| (directory.path().join(name), text_file::samples::saved_forms(text)));
    for index in 0..forms[0].1.len() {
        forms.iter().for_each(|(path, forms)| std::fs::write(path, &forms[index]).unwrap());
        let config = read(&paths, None).unwrap();
        assert_eq!(config.ca.as_deref(), Some(b"---".as_slice()));
        assert_eq!(token(config), "secret");
    }
    std::fs::write(directory.path().join("token"), b"caf\xe9").unwrap();
    let error = read(&paths, None).unwrap_err().to_string();
    assert!(error.contains("token: line 1, column 4: the text is not valid UTF-8"), "{error}");
}

#[test]
fn the_first_definition_wins_whole_and_keeps_its_directory() {
    let empty = "clusters: null\ncontexts: null\ncurrent-context: \"\"\nusers: null";
    let first = "contexts: [{name: dev, context: {cluster: raftsman, user: admin}}]\n\
        users: [{name: admin, user: {token: inline, tokenFile: token}}]";
    let config = merge(&["", empty, first, TEXT, "current-context: other"]).unwrap();
    assert_eq!(config.namespace, None);
    assert_eq!(token(config), "2");
}

#[test]
fn contexts_of_one_file_user_and_ca_are_one_control_plane() {
    let file = |members: &[(&str, &str, &str)]| {
        let (mut clusters, mut contexts) = (String::new(), String::new());
        for (name, user, ca) in members {
            clusters += &format!("- {{name: {name}, cluster: {{server: {name}, certificate-authority-data: {ca}}}}}\n");
            contexts += &format!("- {{name: {name}, context: {{cluster: {name}, user: {user}}}}}\n");
        }
        format!("current-context: b\nusers: [{{name: admin}}]\nclusters:\n{clusters}contexts:\n{contexts}")
    };
    let ca = "LS0tCg==";
    let first = file(&[("a", "admin", ca), ("b", "admin", ca), ("c", "somebody", ca), ("d", "admin", "b3RoZXI=")]);
    assert_eq!(merge(&[&first, &file(&[("e", "admin", ca)])]).unwrap().servers, ["https://b", "https://a"]);
}

#[test]
fn missing_and_unsupported_settings_are_errors() {
    let verify = "insecure-skip-tls-verify: false";
    for (from, to, expected) in [
        ("current-context: dev", "current-context: other", "config: no cluster \"nowhere\""),
        ("current-context: dev", "current-context: x", "no context \"x\"; the contexts are [\"dev\", \"other\"]"),
        ("current-context: dev", "", "current-context is not set"),
        ("kind: Config", "kind: Job", "is not a kubeconfig: its kind is \"Job\""),
        ("    token: secret", "\ttoken: secret", "line 23, column 1: found a tab"),
        ("token: secret", "exec: {command: aws}", "user \"admin\": exec needs the apiVersion"),
        ("token: secret", "exec: {apiVersion: client.authentication.k8s.io/v1, command: ./gone}", "cannot be started"),
        ("token: secret", "exec: {apiVersion: client.authentication.k8s.io/v1, command: 'false'}", "false failed"),
        ("token: secret", "exec: {apiVersion: client.authentication.k8s.io/v1, command: echo}", "no ExecCredential"),
        ("token: secret", "auth-provider: {name: oidc}", "auth-provider is not supported"),
        ("token: secret", "as: alice", "as is not supported"),
        ("token: secret", "as-groups: [a]", "as-groups is not supported"),
        ("token: secret", "password: secret", "password is not supported"),
        ("token: secret", "token: [secret]", "token must be a string"),
        ("token: secret", "tokenFile: gone", "tokenFile: cannot read"),
        ("token: secret", "client-key-data: LS0tCg==", "must be specified together"),
        (verify, "insecure-skip-tls-verify: yes", "insecure-skip-tls-verify is not supported"),
        (verify, "proxy-url: http://127.0.0.1:3128", "proxy-url is not supported"),
        (":6444", ":6444/clusters/a", "use https://HOST:PORT"),
        ("LS0tCg==", "DATA+OMITTED!", "certificate-authority-data is not valid base64"),
    ] {
        let error = merge(&[&TEXT.replace(from, to)]).unwrap_err();
        assert!(error.contains(expected) && !error.contains("secret"), "{to}: {error}");
    }
}

#[tokio::test]
async fn rereading_follows_the_kubeconfig_and_the_files_that_it_names() {
    let directory = tempfile::tempdir().unwrap();
    let source = Source { paths: vec![directory.path().join("config")], context: "dev".into() };
    let mut parsed = Known::default();
    for (file, text, expected) in [
        ("config", TEXT, Some("secret")),
        ("config", "[", None),
        ("config", TEXT.replace("token: secret", "tokenFile: token").as_str(), None),
        ("token", "one", Some("one")),
        ("token", "two", Some("two")),
    ] {
        std::fs::write(directory.path().join(file), text).unwrap();
        assert_eq!(reread(&source, &mut parsed).await.ok().map(token).as_deref(), expected);
    }
}

#[tokio::test]
async fn a_plugin_runs_again_only_when_its_token_has_expired() {
    let directory = tempfile::tempdir().unwrap();
    let (source, output) = (
        Source { paths: vec![directory.path().join("config")], context: "dev".into() },
        directory.path().join("output"),
    );
    let exec = format!(
        "exec: {{apiVersion: client.authentication.k8s.io/v1beta1, command: cat, args: [{output:?}], env: null}}"
    );
    std::fs::write(&source.paths[0], TEXT.replace("token: secret", &exec)).unwrap();
    let mut known = Known::default();
    for (printed, year, expected) in [("one", 2000, "one"), ("two", 3000, "two"), ("three", 3000, "two")] {
        let status =
            serde_json::json!({"status": {"token": printed, "expirationTimestamp": format!("{year}-01-01T00:00:00Z")}});
        std::fs::write(&output, status.to_string()).unwrap();
        assert_eq!(token(reread(&source, &mut known).await.unwrap()), expected);
    }
}

#[test]
fn a_plugin_gets_the_cluster_only_if_it_asks() {
    let seen = tempfile::NamedTempFile::new().unwrap();
    let extensions = "extensions: [{name: client.authentication.k8s.io/exec, extension: {port: 1, id: '2'}}]";
    let cluster = json!({
        "server": "https://127.0.0.1:6443", "certificate-authority-data": "LS0tCg==", "config": {"port": 1, "id": "2"}
    });
    for (asks, expected) in [(true, cluster), (false, Value::Null)] {
        let exec = json!({
            "apiVersion": "client.authentication.k8s.io/v1", "provideClusterInfo": asks, "command": "sh",
            "args": ["-c", r#"echo "$KUBERNETES_EXEC_INFO" >$0; echo '{"status": {"token": "t"}}'"#, seen.path()],
        });
        let text = TEXT.replace("insecure-skip-tls-verify: false", extensions);
        merge(&[&text.replace("token: secret", &format!("exec: {exec}"))]).unwrap();
        let info: Value = serde_json::from_slice(&std::fs::read(&seen).unwrap()).unwrap();
        assert_eq!(info["spec"]["cluster"], expected);
    }
}
