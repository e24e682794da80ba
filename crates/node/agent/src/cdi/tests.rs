use chrono::TimeDelta;
use proto::core_v1::{NodeSpec, NodeStatus};
use serde_json::json;

use super::*;

struct Host {
    directory: tempfile::TempDir,
    devices: Devices,
}

impl Host {
    fn with(count: usize) -> Host {
        let directory = tempfile::tempdir().unwrap();
        let host = Host { devices: Devices::new(vec![directory.path().to_owned()], directory.path()), directory };
        host.describe(count);
        host
    }

    fn describe(&self, count: usize) {
        let device =
            |number: usize| json!({"name": number.to_string(), "containerEdits": {"env": [format!("X={number}")]}});
        let devices: Vec<_> = (0..count).map(device).collect();
        let spec =
            json!({"cdiVersion": "0.6.0", "kind": "a.com/x", "containerEdits": {"env": ["ALL=1"]}, "devices": devices});
        fs::write(self.directory.path().join("x.json"), spec.to_string()).unwrap();
    }

    fn restart(&mut self) {
        self.devices = Devices::new(vec![self.directory.path().to_owned()], self.directory.path());
    }

    /// The container's variables, or the error.
    fn start(&self, pod: &str, count: usize, avoided: &[AvoidedDevice]) -> String {
        self.start_with_kinds(pod, &["a.com/x"], count, avoided)
    }

    fn start_with_kinds(&self, pod: &str, kinds: &[&str], count: usize, avoided: &[AvoidedDevice]) -> String {
        let wanted = kinds.iter().map(|&kind| (kind.to_owned(), count)).collect();
        let start = self.devices.pods.join(pod).join("main/0");
        fs::create_dir_all(&start).unwrap();
        match self.devices.hand_out(&start, &wanted, avoided) {
            Ok(edits) => edits.into_iter().flat_map(|edits| edits.env).collect::<Vec<_>>().join(" "),
            Err(error) => error.to_string(),
        }
    }

    fn end(&self, pod: &str) {
        fs::remove_file(self.devices.pods.join(pod).join("main/0").join(HELD)).unwrap();
    }

    fn states(&self) -> Vec<String> {
        self.devices.inventory().0.listed.into_iter().map(|device| device.state).collect()
    }
}

fn avoid_first(minutes: i64) -> [AvoidedDevice; 1] {
    let until = Some(api::time::to_time(Utc::now() + TimeDelta::minutes(minutes)));
    [AvoidedDevice { node: String::new(), name: "a.com/x=0".into(), until }]
}

#[test]
fn a_device_has_one_container_until_that_has_ended() {
    let host = Host::with(2);
    assert_eq!(host.start("a", 1, &[]), "ALL=1 X=0");
    assert_eq!(host.start("b", 2, &[]), "not enough a.com/x devices: 2 requested, 1 available");
    assert_eq!(host.start("b", 1, &[]), "ALL=1 X=1");
    assert_eq!(host.start("a", 1, &[]), "ALL=1 X=0", "a start that is tried again");
    assert!(host.start("c", 1, &[]).starts_with("not enough"));
    host.end("a");
    assert_eq!(host.start("c", 1, &[]), "ALL=1 X=0");
    let unknown = host.devices.hand_out(host.directory.path(), &[("b.com/y".to_owned(), 1)].into(), &[]);
    assert!(matches!(unknown, Err(Error::TooFew { .. })));
}

#[test]
fn a_device_that_a_subclass_lists_again_has_one_container() {
    let host = Host::with(0);
    for class in ["x", "x.coherent", "y"] {
        let devices = ["null", "zero"].map(|name| {
            json!({"name": name, "containerEdits": {"env": [name], "deviceNodes": [{"path": format!("/dev/{name}")}]}})
        });
        let spec = json!({"kind": format!("a.com/{class}"), "devices": devices});
        fs::write(host.directory.path().join(format!("{class}.json")), spec.to_string()).unwrap();
    }
    assert_eq!(host.start_with_kinds("a", &["a.com/x", "a.com/x.coherent"], 1, &[]), "null zero");
    for kind in ["a.com/x", "a.com/x.coherent"] {
        assert!(host.start_with_kinds("b", &[kind], 1, &[]).starts_with("Waiting for a device"), "{kind}");
        assert!(host.start_with_kinds("b", &[kind], 3, &[]).starts_with("not enough"), "{kind}");
    }
    assert_eq!(host.start_with_kinds("c", &["a.com/y"], 2, &[]), "null zero", "an unrelated kind");

    host.end("a");
    let avoided = [AvoidedDevice { name: "a.com/x=zero".into(), ..avoid_first(10)[0].clone() }];
    assert_eq!(host.start_with_kinds("a", &["a.com/x.coherent"], 1, &avoided), "null");
    assert!(host.start_with_kinds("b", &["a.com/x.coherent"], 1, &avoided).starts_with("Waiting for a device other"));

    host.end("a");
    let spec = Some(NodeSpec { disabled_devices: vec!["a.com/x=null".into()], ..NodeSpec::default() });
    host.devices.observe(&Node { spec, ..Node::default() });
    assert_eq!(host.devices.inventory().0.allocatable["a.com/x.coherent"], 1);
    assert_eq!(host.start_with_kinds("b", &["a.com/x.coherent"], 1, &[]), "zero");
}

#[test]
fn devices_rotate() {
    let host = Host::with(3);
    for expected in [0, 1, 2, 0] {
        assert_eq!(host.start("a", 1, &[]), format!("ALL=1 X={expected}"));
        host.end("a");
    }
}

#[test]
fn an_avoided_device_is_used_only_if_waiting_is_over_or_cannot_help() {
    let host = Host::with(2);
    assert_eq!(host.start("a", 1, &avoid_first(-1)), "ALL=1 X=1");
    assert!(host.start("b", 1, &avoid_first(10)).starts_with("Waiting for a device other than a.com/x=0"));
    assert_eq!(host.start("b", 1, &avoid_first(-1)), "ALL=1 X=0");
    assert_eq!(Host::with(2).start("a", 2, &avoid_first(10)), "ALL=1 X=1 X=0");
}

#[test]
fn a_device_stays_disabled_over_a_restart_without_a_server() {
    let mut host = Host::with(2);
    let spec = Some(NodeSpec { disabled_devices: vec!["a.com/x=0".into()], ..NodeSpec::default() });
    assert!(host.devices.observe(&Node { spec, ..Node::default() }));
    host.restart();
    let (inventory, _) = host.devices.inventory();
    assert_eq!((inventory.capacity["a.com/x"], inventory.allocatable["a.com/x"]), (2, 1));
    assert_eq!(host.start("a", 1, &[]), "ALL=1 X=1");
    assert!(host.devices.observe(&Node::default()));
    assert_eq!(host.states(), [ENABLED, ENABLED]);
}

#[test]
fn a_device_that_disappears_is_missing_until_the_next_restart() {
    let mut host = Host::with(3);
    assert_eq!(host.states(), [ENABLED; 3]);
    host.describe(2);
    assert_eq!(host.states(), [ENABLED, ENABLED, MISSING]);
    let status = Some(NodeStatus { devices: host.devices.inventory().0.listed, ..NodeStatus::default() });
    host.describe(1);
    host.restart();
    host.devices.observe(&Node { status, ..Node::default() });
    assert_eq!(host.states(), [ENABLED, MISSING], "another one was lost during the reboot");
}
