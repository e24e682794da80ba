use std::sync::Arc;

use proto::core_v1::{
    ConfigMap, ConfigMapVolumeSource, Container, DownwardApiVolumeSource, LocalObjectReference, ObjectFieldSelector,
    Pod, PodSecurityContext, Secret, SecretVolumeSource, SecurityContext,
};
use proto::meta_v1::ObjectMeta;

use super::*;
use crate::types::NodeFacts;

fn named(name: &str) -> Option<LocalObjectReference> {
    Some(LocalObjectReference { name: name.into() })
}

fn item(key: &str, path: &str, mode: Option<i32>) -> KeyToPath {
    KeyToPath { key: key.into(), path: path.into(), mode }
}

fn config_map(name: &str, items: Vec<KeyToPath>, optional: Option<bool>) -> VolumeSource {
    let source = ConfigMapVolumeSource { local_object_reference: named(name), items, default_mode: None, optional };
    VolumeSource { config_map: Some(source), ..VolumeSource::default() }
}

fn sources() -> Sources {
    let map = ConfigMap {
        data: [("a".to_owned(), "1".to_owned())].into(),
        binary_data: [("b".to_owned(), vec![0, 255])].into(),
        ..ConfigMap::default()
    };
    let fixed = ConfigMap { immutable: Some(true), ..ConfigMap::default() };
    let secret = Secret { data: [("password".to_owned(), b"hidden".to_vec())].into(), ..Secret::default() };
    Sources {
        config_maps: [
            ("m".to_owned(), Some(Arc::new(map))),
            ("fixed".to_owned(), Some(Arc::new(fixed))),
            ("gone".to_owned(), None),
        ]
        .into(),
        secrets: [("s".to_owned(), Some(Arc::new(secret)))].into(),
        ..Sources::default()
    }
}

fn pod(context: PodSecurityContext) -> Pod {
    let labels = [("b", "2"), ("a", "say \"x\"")].map(|(key, value)| (key.to_owned(), value.to_owned())).into();
    let metadata = ObjectMeta { name: "p".into(), labels, ..ObjectMeta::default() };
    let containers = vec![Container::default(), Container::default()];
    let spec = PodSpec { containers, security_context: Some(context), ..PodSpec::default() };
    Pod { metadata: Some(metadata), spec: Some(spec), ..Pod::default() }
}

fn of(pod: &Pod, source: &VolumeSource) -> Result<Files, String> {
    let facts = Facts { pod, node: &NodeFacts::default() };
    let tokens = [("token".to_owned(), "jwt".to_owned())].into();
    files(&projected(source).unwrap(), &Given { facts: &facts, sources: &sources(), tokens: &tokens })
        .map_err(|why| why.message)
}

/// `PATH=TEXT MODE` of each file.
fn shown(files: Result<Files, String>) -> Result<Vec<String>, String> {
    let line =
        |(path, file): (String, File)| format!("{path}={} {:o}", String::from_utf8_lossy(&file.bytes), file.mode);
    files.map(|files| files.into_iter().map(line).collect())
}

fn lines(list: &[&str]) -> Result<Vec<String>, String> {
    Ok(list.iter().map(ToString::to_string).collect())
}

#[test]
fn a_config_map_gives_all_keys_or_those_that_are_named() {
    let plain = pod(PodSecurityContext::default());
    assert_eq!(shown(of(&plain, &config_map("m", vec![], None))), lines(&["a=1 644", "b=\0\u{fffd} 644"]));
    let items = vec![item("a", "./conf//x", Some(0o400))];
    assert_eq!(shown(of(&plain, &config_map("m", items, None))), lines(&["conf/x=1 400"]));
}

#[test]
fn what_is_missing_is_told_unless_it_is_optional() {
    let plain = pod(PodSecurityContext::default());
    let error = |source| of(&plain, &source).unwrap_err();
    assert_eq!(error(config_map("gone", vec![], None)), r#"configmap "gone" not found"#);
    let no_key = vec![item("z", "z", None)];
    assert_eq!(error(config_map("m", no_key.clone(), None)), "configmap references non-existent config key: z");
    for source in [config_map("gone", vec![], Some(true)), config_map("m", no_key, Some(true))] {
        assert_eq!(of(&plain, &source), Ok(Files::new()));
    }
    let secret =
        SecretVolumeSource { secret_name: "s".into(), items: vec![item("z", "z", None)], ..Default::default() };
    let source = VolumeSource { secret: Some(secret), ..VolumeSource::default() };
    assert_eq!(error(source), "references non-existent secret key: z");
}

#[test]
fn the_cause_of_a_missing_key_names_its_object() {
    let facts = Facts { pod: &pod(PodSecurityContext::default()), node: &NodeFacts::default() };
    let volume = projected(&config_map("m", vec![item("z", "z", None)], None)).unwrap();
    let why = files(&volume, &Given { facts: &facts, sources: &sources(), tokens: &BTreeMap::new() }).unwrap_err();
    assert_eq!(why.name(api::cause::CauseType::KeyMissing), Some("m/z"));
}

#[test]
fn no_path_leads_out_or_takes_our_own_names() {
    let plain = pod(PodSecurityContext::default());
    for path in ["../x", "a/../../x", "/etc/passwd", "..data", "", "."] {
        let refused = of(&plain, &config_map("m", vec![item("a", path, None)], None));
        assert!(refused.is_err(), "{path}: {refused:?}");
    }
}

#[test]
fn the_pod_describes_itself() {
    let file = |path: &str, field: &str| DownwardApiVolumeFile {
        path: path.into(),
        field_ref: Some(ObjectFieldSelector { api_version: "v1".into(), field_path: field.into() }),
        ..DownwardApiVolumeFile::default()
    };
    let items = vec![file("name", "metadata.name"), file("labels", "metadata.labels")];
    let downward = DownwardApiVolumeSource { items, default_mode: Some(0o600) };
    let source = VolumeSource { downward_api: Some(downward), ..VolumeSource::default() };
    let expected = ["labels=a=\"say \\\"x\\\"\"\nb=\"2\" 600", "name=p 600"];
    assert_eq!(shown(of(&pod(PodSecurityContext::default()), &source)), lines(&expected));
}

#[test]
fn a_group_reads_all_and_a_token_is_for_its_user() {
    let token = ServiceAccountTokenProjection { path: "token".into(), ..Default::default() };
    let token = VolumeProjection { service_account_token: Some(token), ..VolumeProjection::default() };
    let secret = SecretProjection { local_object_reference: named("s"), ..SecretProjection::default() };
    let secret = VolumeProjection { secret: Some(secret), ..VolumeProjection::default() };
    let volume = ProjectedVolumeSource { sources: vec![token, secret], default_mode: Some(0o644) };
    assert!(is_secret(&volume));
    let source = VolumeSource { projected: Some(volume), ..VolumeSource::default() };
    let user = |run_as_user, fs_group| PodSecurityContext { run_as_user, fs_group, ..PodSecurityContext::default() };
    for (context, owner, modes) in [
        (user(None, None), None, [0o644, 0o644]),
        (user(Some(7), None), Some(7), [0o644, 0o600]),
        (user(None, Some(9)), None, [0o644, 0o640]),
    ] {
        let files = of(&pod(context), &source).unwrap();
        assert_eq!((files["token"].owner, [files["password"].mode, files["token"].mode]), (owner, modes));
    }
    let mut mixed = pod(user(Some(7), None));
    let own = SecurityContext { run_as_user: Some(8), ..SecurityContext::default() };
    mixed.spec.as_mut().unwrap().containers[0].security_context = Some(own.into());
    assert_eq!(of(&mixed, &source).unwrap()["token"].owner, None);
}

#[test]
fn only_what_can_change_is_looked_at_again() {
    let settled = |source: VolumeSource| is_settled(&projected(&source).unwrap(), &sources());
    assert!(settled(config_map("fixed", vec![], None)));
    assert!(!settled(config_map("m", vec![], None)) && !settled(config_map("gone", vec![], Some(true))));
}
