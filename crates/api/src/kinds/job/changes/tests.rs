use serde_json::{Value, json};

use super::*;

fn job(pod: &Value) -> Job {
    let job = json!({"spec": {"activeDeadlineSeconds": 5, "template": {"spec": pod}}});
    proto::json::decode::<Job>(job.to_string().as_bytes()).unwrap().value
}

fn pod(job: &Job) -> Value {
    serde_json::from_str::<Value>(&proto::json::to_string(job)).unwrap()["spec"]["template"]["spec"].take()
}

fn memory(amount: &str) -> JobChanges {
    JobChanges { memory: amount.into(), ..Default::default() }
}

#[test]
fn each_change_means_what_it_means_for_a_new_job() {
    let mut job = job(&json!({"resources": {"limits": {"memory": "1Gi", "cpu": "9"}}, "containers": [{
        "name": "main", "image": "a:1", "imagePullPolicy": "IfNotPresent", "command": ["purge"],
        "env": [{"name": "A", "valueFrom": {"secretKeyRef": {"name": "s", "key": "k"}}}, {"name": "B", "value": "$(A)"}],
        "resources": {"requests": {"memory": "1Mi", "amd.com/gpu": "1"}, "limits": {"amd.com/gpu": "1"}},
    }]}));
    let changes = JobChanges {
        gpus: Some(2),
        image: "a".into(),
        env: [("A", "secret"), ("C", "$(B)")].map(|(name, value)| (name.into(), value.into())).into(),
        timeout_seconds: Some(5_400),
        args: vec!["--dry-run".into()],
        ..memory("8Gi")
    };
    apply(&mut job, &changes, &[]).unwrap();
    let expected = json!({"resources": {"limits": {"memory": "8Gi", "cpu": "9"}}, "containers": [{
        "name": "main", "image": "a", "command": ["purge"], "args": ["--dry-run"],
        "env": [{"name": "A", "value": "secret"}, {"name": "B", "value": "$(A)"}, {"name": "C", "value": "$$(B)"}],
        "resources": {"requests": {"memory": "8Gi"}, "limits": {"memory": "8Gi", "amd.com/gpu": "2"}},
    }]});
    assert_eq!(pod(&job), expected);
    assert_eq!(job.spec.as_ref().unwrap().active_deadline_seconds, Some(5_400));

    apply(&mut job, &JobChanges { gpus: Some(0), timeout_seconds: Some(0), ..memory("9Gi") }, &[]).unwrap();
    assert_eq!(pod(&job)["containers"][0]["resources"]["limits"], json!({"memory": "9Gi"}));
    assert_eq!(job.spec.unwrap().active_deadline_seconds, None);
    let listed = job.status.unwrap().changes.join(", ");
    assert_eq!(listed, "image=a, args=--dry-run, env.A, env.C, timeout=none, memory=9Gi, gpus=0");
}

#[test]
fn the_container_that_failed_is_changed() {
    let spec = json!({
        "resources": {"requests": {"memory": "2Gi"}, "limits": {"memory": "64Gi"}},
        "initContainers": [{"name": "proxy", "restartPolicy": "Always", "resources": {"limits": {"memory": "1Gi"}}}],
        "containers": [{"name": "main", "resources": {"limits": {"memory": "1Gi"}}}],
    });
    let changed = |changes: &JobChanges, failures: &[(&str, &str)]| {
        let failure = |(container, reason): &(&str, &str)| JobFailure {
            container: (*container).into(),
            reason: (*reason).into(),
            ..Default::default()
        };
        let mut job = job(&spec);
        apply(&mut job, changes, &failures.iter().map(failure).collect::<Vec<_>>()).map(|()| job)
    };
    let both = [("main", "Error"), ("proxy", "OOMKilled")];
    let job = changed(&memory("8Gi"), &both).unwrap();
    assert_eq!(pod(&job)["resources"], json!({"requests": {"memory": "9Gi"}, "limits": {"memory": "64Gi"}}));
    assert_eq!(job.status.unwrap().changes, ["proxy/memory=8Gi"]);
    assert_eq!(changed(&memory("8Gi"), &[("", "Evicted")]).unwrap().status.unwrap().changes, ["main/memory=8Gi"]);
    let image = |container: &str| JobChanges { image: "b".into(), container: container.into(), ..Default::default() };
    assert_eq!(changed(&image(""), &both), Err(Error::Ambiguous("main, proxy".into())));
    assert_eq!(changed(&image("main"), &both).unwrap().status.unwrap().changes, ["main/image=b"]);
    assert_eq!(changed(&image("x"), &[]), Err(Error::NoContainer("x".into(), "main, proxy".into())));
}

#[test]
fn invalid_changes_are_named() {
    let none = JobChanges::default;
    let cases = [
        (memory("512m"), "invalid memory \"512m\""),
        (JobChanges { cpu: "0".into(), ..none() }, "invalid cpu"),
        (JobChanges { gpus: Some(-1), ..none() }, "invalid gpus"),
        (JobChanges { timeout_seconds: Some(-1), ..none() }, "invalid timeout"),
        (JobChanges { env: [("A=secret".into(), String::new())].into(), ..none() }, "invalid variable name \"A\":"),
        (JobChanges { container: "main".into(), ..none() }, "the container has no effect"),
        (JobChanges { image: "x".repeat(70_000), ..none() }, "too many changes"),
    ];
    for (changes, expected) in cases {
        let error = apply(&mut job(&json!({"containers": [{"name": "main"}]})), &changes, &[]).unwrap_err().to_string();
        assert!(error.starts_with(expected), "{error}");
    }
}

#[test]
fn arguments_that_would_be_ignored_are_rejected() {
    let accepts = |command: &[&str], args: &[&str]| {
        let mut job = job(&json!({"containers": [{"name": "main", "command": command, "args": args}]}));
        apply(&mut job, &JobChanges { args: vec!["--dry-run".into()], ..Default::default() }, &[]).is_ok()
    };
    let ignoring: [&[&str]; 8] = [
        &[],
        &["sh", "-c", "purge --all"],
        &["/bin/bash", "-euo", "pipefail", "-c", "purge"],
        &["timeout", "1h", "bash", "-lc", "purge", "bash"],
        &["sh", "-c", "purge \"$@\""],
        &["sh", "-c", "exec \"$@\"", "sh", "sh", "-c", "purge"],
        &["python3.12", "-c", "purge()"],
        &["flock", "/run/purge.lock", "-c", "purge"],
    ];
    for command in ignoring {
        assert!(!accepts(command, &[]), "{command:?}");
    }
    assert!(!accepts(&[], &["-c", "purge"]) && !accepts(&["sh", "-c"], &["purge"]));
    let using: [&[&str]; 4] = [
        &["purge", "-c", "config"],
        &["sh", "-c", "purge \"$@\"", "sh"],
        &["bash", "purge.sh", "-c", "config"],
        &["python", "-c", "purge(sys.argv)"],
    ];
    for command in using {
        assert!(accepts(command, &[]), "{command:?}");
    }
    assert!(accepts(&[], &["--all"]));
}

#[test]
fn only_what_kubernetes_would_expand_is_escaped() {
    assert_eq!(
        escape("a$(JOB_COMPLETION_INDEX) $$(JOB_COMPLETION_INDEX)"),
        "a$(JOB_COMPLETION_INDEX) $$$(JOB_COMPLETION_INDEX)"
    );
    assert_eq!(escape("$HOME ${A} $(date) $$ $$$(A) é$"), "$HOME ${A} $$(date) $$$$ $$$$$$(A) é$");
}

fn annotated(pod: &Value, annotations: &[(&str, &str)]) -> Job {
    let mut job = job(pod);
    let metadata = job.spec.get_or_insert_default().template.get_or_insert_default().metadata.get_or_insert_default();
    metadata.annotations.extend(annotations.iter().map(|(key, value)| (key.to_string(), value.to_string())));
    job
}

#[test]
fn defaults_never_replace_what_the_user_has_set() {
    let annotations = [(defaults::ANNOTATION, "true"), (parameters::ANNOTATION, defaults::THREADS)];
    for (field, own, added) in [
        ("image", json!("a"), [true, true]),
        ("env", json!([{"name": defaults::THREADS}]), [false, true]),
        ("envFrom", json!([{"secretRef": {"name": "s"}}]), [false, true]),
        ("envUpload", json!("table"), [false, true]),
        ("volumeMounts", json!([{"name": "own", "mountPath": "/dev/shm/"}]), [true, false]),
    ] {
        let mut job = annotated(&json!({"containers": [{"name": "main", field: own}]}), &annotations);
        for _ in 0..2 {
            apply(&mut job, &JobChanges { cpu: "2".into(), ..memory("1Gi") }, &[]).unwrap();
        }
        let counts = ["limits.cpu", "emptyDir"].map(|part| pod(&job).to_string().matches(part).count());
        assert_eq!(counts, added.map(usize::from), "{field}");
    }
}

#[test]
fn shared_memory_comes_and_goes_with_the_gpus() {
    let mut job = annotated(&json!({"containers": [{"name": "a"}, {"name": "b"}]}), &[(defaults::ANNOTATION, "true")]);
    for (gpus, mentions) in [(1, 3), (0, 0)] {
        apply(&mut job, &JobChanges { gpus: Some(gpus), ..Default::default() }, &[]).unwrap();
        assert_eq!(pod(&job).to_string().matches(defaults::SHM_VOLUME).count(), mentions);
    }
}
