//! What `job submit` takes, and what it leaves behind when it fails.

use serde_json::{Value, json};
use tests::cluster::Cluster;
use tests::process::Ran;

use super::{job, raftsman_in, submit, write};

fn object(api_version: &str, kind: &str, name: &str, rest: &str) -> String {
    format!("---\napiVersion: {api_version}\nkind: {kind}\nmetadata: {{name: {name}}}\n{rest}\n")
}

#[test]
fn directories_are_read_in_the_order_of_their_names() {
    let client = Cluster::shared("directories");
    let home = tempfile::tempdir().unwrap();
    let json = |name: &str| tests::cluster::job(name, "true", r#""suspend": true"#);
    write(home.path(), "all/2.json", &format!("{}\n{}", json("b"), json("c")));
    write(home.path(), "all/1.yml", &job("a"));
    write(home.path(), "all/3.yaml", "# nothing yet\n");
    write(home.path(), "all/README.md", "Not: a: manifest");
    write(home.path(), "all/more/deeper/4.yaml", &job("d"));
    let run = |args: &[&str]| {
        let mut command = raftsman_in(home.path(), &["job", "submit", "-n", &client.namespace]);
        Ran::run(command.args(args).env("KUBECONFIG", client.kubeconfig()))
    };
    let flat = run(&["all"]);
    assert_eq!(flat.stderr, "Warning: no objects in all/3.yaml\n");
    assert_eq!(flat.ok(), "job.batch/a created\njob.batch/b created\njob.batch/c created\n");
    assert!(run(&["all/more"]).fails(1).contains("-R searches subdirectories"));
    assert_eq!(run(&["-R", "-f", "all/more"]).ok(), "job.batch/d created\n");
    assert!(run(&["all/3.yaml"]).fails(1).contains("no objects in all/3.yaml"));
    assert!(run(&["/dev/zero"]).fails(1).contains("larger than 64 MiB"));
}

#[test]
fn every_served_kind_is_created_and_named_as_by_kubectl() {
    let client = Cluster::shared("kinds");
    let pod = "{restartPolicy: Never, schedulingGates: [{name: hold}], containers: [{name: a, image: busybox}]}";
    let regarding = format!("{{kind: Job, name: a, namespace: {}}}", client.namespace);
    let event = "eventTime: 2026-01-01T00:00:00.000000Z\nreportingController: test\nreportingInstance: test\n\
        action: Test\nreason: Test\ntype: Normal";
    let schedule =
        format!("spec: {{schedule: '@daily', suspend: on, jobTemplate: {{spec: {{template: {{spec: {pod}}}}}}}}}");
    let manifest = [
        job("a"),
        object("v1", "ConfigMap", "a", "data: {a: b}"),
        object("v1", "Secret", "a", "stringData: {a: b}"),
        object("v1", "ServiceAccount", "a", ""),
        object("v1", "Pod", "a", &format!("spec: {{serviceAccountName: a, <<: {pod}}}")),
        object("v1", "PodTemplate", "a", &format!("template: {{spec: {pod}}}")),
        object("v1", "Service", "a", "spec: {clusterIP: None}"),
        object("v1", "Event", "a", &format!("involvedObject: {regarding}")),
        object("events.k8s.io/v1", "Event", "b", &format!("regarding: {regarding}\n{event}")),
        object("batch/v1", "CronJob", "a", &schedule),
        object("coordination.k8s.io/v1", "Lease", "a", ""),
        object("v1", "Namespace", &format!("{}-more", client.namespace), ""),
    ]
    .concat();
    let expected = client.kubectl_with(&["create", "--dry-run=client", "-o", "name", "-f", "-"], &manifest).ok();
    assert_eq!(submit(&client, &manifest, &[]).ok(), expected.replace('\n', " created\n"));
    assert_eq!(client.kubectl_with(&["get", "-o", "name", "-f", "-"], &manifest).ok(), expected);
    assert_eq!(client.get("secret", "a")["data"], json!({"a": "Yg=="}));
    // A second Node would disturb the other tests of this cluster, so this one is invalid.
    let node = submit(&client, object("v1", "Node", "A_", ""), &[]).fails(1);
    assert!(node.contains("Node \"A_\" is invalid"), "{node}");
}

#[test]
fn a_mistake_in_any_object_creates_nothing() {
    let client = Cluster::shared("mistakes");
    submit(&client, job("taken"), &[]).ok();
    let fresh = format!("{}-fresh", client.namespace);
    let placed =
        |text: String, namespace: &str| text.replace("metadata:", &format!("metadata:\n  namespace: {namespace}"));
    let waiting = |name: &str, on: &str| format!("{}  dependsOn: [{{name: {on}}}]\n", job(name));
    for (second, expected) in [
        (placed(job("b"), "default"), "line 14: the object's namespace \"default\" does not match --namespace"),
        (job("b").replace("suspend", "suspended"), "line 14: strict decoding error: unknown field \"spec.suspended\""),
        (job("b").replace("suspend: true", "backoffLimit: -1"), "line 14: Job.batch \"b\" is invalid"),
        (job("taken"), "line 14: jobs.batch \"taken\" already exists; nothing was created"),
        (job("a"), "line 14: job.batch/a is already defined at stdin: line 1"),
        (format!("{}---\n{}", waiting("b", "c"), waiting("c", "b")), "the dependencies form a cycle"),
        (job("b").replace("batch/v1", "batch/v1beta1"), "Job needs apiVersion batch/v1"),
        (job("b").replace("kind: Job", ""), "the object has no kind"),
        (object("apps/v1", "Deployment", "b", ""), "kind \"Deployment\" is not served"),
    ] {
        let said = submit(&client, format!("{}---\n{second}", job("a")), &[]).fails(1);
        assert!(said.contains(expected), "{said}");
    }
    assert_eq!(client.kubectl(&["get", "jobs", "-o", "name"]).ok(), "job.batch/taken\n");

    // Without --namespace, an object keeps its own, which may be created by the same manifest.
    let run = |job: String| {
        let manifest = format!("{}---\n{}", object("v1", "Namespace", &fresh, ""), placed(job, &fresh));
        let mut command = raftsman_in(client.data(), &["job", "submit", "-", "--kubeconfig", &client.kubeconfig()]);
        Ran::with_input(&mut command, manifest.as_bytes())
    };
    assert!(run(job("a").replace("suspend: true", "backoffLimit: -1")).fails(1).contains("nothing was created"));
    let valid = job("a").replace("name: a", "generateName: a-") + "  dependsOn: [{cronJob: nightly}]\n";
    assert!(run(valid).ok().starts_with(&format!("namespace/{fresh} created\njob.batch/a-")));
}

#[test]
fn a_failure_while_creating_says_what_exists() {
    let namespace = Cluster::shared("partial");
    let client = tests::cluster::Client::at(namespace.data(), &format!("{}-new", namespace.namespace));
    // The server creates this ServiceAccount together with the Namespace.
    let manifest = object("v1", "Namespace", &client.namespace, "") + &object("v1", "ServiceAccount", "default", "");
    let ran = submit(&client, format!("{manifest}---\n{}", job("a")), &[]);
    assert_eq!(ran.stdout, format!("namespace/{} created\n", client.namespace));
    let said = ran.fails(1);
    assert!(said.ends_with("; created 1 of 3 objects; not created: serviceaccount/default, job.batch/a\n"), "{said}");
    assert_eq!(client.list("jobs", ""), Vec::<Value>::new());
}

#[test]
fn unknown_fields_follow_validate() {
    let client = Cluster::shared("validate");
    let warned = submit(&client, job("a") + "extra: 1", &["--validate=warn"]);
    assert_eq!(warned.stderr, "Warning: unknown field \"extra\" (stdin: line 1)\n");
    warned.ok();
    let ignored = submit(&client, job("b") + "extra: 1", &["--validate=false"]);
    assert_eq!((ignored.stderr.as_str(), ignored.stdout.as_str()), ("", "job.batch/b created\n"));
}

#[test]
fn the_warnings_of_the_server_are_printed_as_by_kubectl() {
    let client = Cluster::shared("warnings");
    let claim = job("a") + "      volumes: [{name: work, persistentVolumeClaim: {claimName: shelf}}]\n";
    let expected = client.kubectl_with(&["create", "--dry-run=server", "-f", "-"], &claim).stderr;
    assert!(expected.starts_with("Warning: "), "{expected}");
    let submitted = submit(&client, format!("{claim}---\n{}", job("b")), &[]);
    assert_eq!(submitted.stderr, expected);
    submitted.ok();
}
