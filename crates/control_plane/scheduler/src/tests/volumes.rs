//! Scheduling of Pods with claims, and of ports on nodes with the Pod network.

use std::sync::Arc;

use api::kind::Kind;
use api::meta::Object;
use api::proto::core_v1::{Node, PersistentVolume, PersistentVolumeClaim, Pod};
use api::volumes::{self, Binding};
use chrono::TimeDelta;

use crate::pass::Pass;
use crate::placement::full_disk::FullDisk;
use crate::placement::trial::Trial;
use crate::testing::{ROOMY, World, decide, node, now, world};

/// Decodes JSON that is written with single quotes.
fn parse<K: Kind>(json: &str) -> K {
    let mut object = api::proto::json::decode::<K>(json.replace('\'', "\"").as_bytes()).unwrap().value;
    object.set_defaults();
    object
}

fn node_with(name: &str, feature: &str) -> Node {
    let mut node = node(name, ROOMY);
    node.status.as_mut().unwrap().declared_features = vec![feature.to_owned()];
    node
}

fn pod_with(name: &str, spec: &str) -> Pod {
    parse(&format!("{{'metadata':{{'namespace':'ns','name':'{name}','uid':'{name}'}},'spec':{{{spec}}}}}"))
}

fn user(name: &str, claims: &[&str]) -> Pod {
    let volume = |claim| format!("{{'name':'{claim}','persistentVolumeClaim':{{'claimName':'{claim}'}}}}");
    pod_with(name, &format!("'volumes':[{}]", claims.iter().map(volume).collect::<Vec<_>>().join(",")))
}

struct Scene {
    world: World,
    /// Passes are a second apart, so that each may look for outdated messages.
    passes: i64,
}

impl Scene {
    /// Nodes `n1` and `n2`, and a WaitForFirstConsumer class for each provisioner.
    fn new(pods: Vec<Pod>) -> Scene {
        let nodes = ["n1", "n2"].map(|name| node(name, ROOMY));
        let mut world = world(&nodes, pods);
        let provisioners = [
            ("local", volumes::LOCAL_PROVISIONER),
            ("shared", volumes::SHARED_PROVISIONER),
            ("manual", volumes::NO_PROVISIONER),
        ];
        for (name, provisioner) in provisioners {
            let rest = "'parameters':{'path':'/mnt'},'volumeBindingMode':'WaitForFirstConsumer'";
            let class = parse(&format!("{{'metadata':{{'name':'{name}'}},'provisioner':'{provisioner}',{rest}}}"));
            world.cluster.storage_mut().class_changed(name, Some(Arc::new(class)));
        }
        Scene { world, passes: 0 }
    }

    fn claim(mut self, name: &str, class: &str, mode: &str) -> Scene {
        let spec = format!(
            "'storageClassName':'{class}','accessModes':['{mode}'],'resources':{{'requests':{{'storage':'1Gi'}}}}"
        );
        let claim: PersistentVolumeClaim =
            parse(&format!("{{'metadata':{{'namespace':'ns','name':'{name}','uid':'{name}'}},'spec':{{{spec}}}}}"));
        self.world.cluster.storage_mut().claim_changed(&claim.key(), Some(Arc::new(claim)));
        self
    }

    fn static_volume(mut self, name: &str, node: &str) -> Scene {
        let term = format!("{{'matchFields':[{{'key':'metadata.name','operator':'In','values':['{node}']}}]}}");
        let spec = format!(
            "'storageClassName':'manual','accessModes':['ReadWriteOnce'],'capacity':{{'storage':'1Gi'}},'local':{{'path':'/d'}},\
             'nodeAffinity':{{'required':{{'nodeSelectorTerms':[{term}]}}}}"
        );
        let volume: PersistentVolume =
            parse(&format!("{{'metadata':{{'name':'{name}','uid':'{name}'}},'spec':{{{spec}}}}}"));
        self.world.cluster.storage_mut().volume_changed(name, Some(Arc::new(volume)));
        self
    }

    fn make_temporary(&mut self, name: &str) {
        let mut node = node(name, ROOMY);
        node.status.as_mut().unwrap().expire_after_seconds = 900;
        self.world.cluster.node_changed(&node);
    }

    fn pass(&mut self) -> Pass {
        self.passes += 1;
        self.world.pass(now() + TimeDelta::seconds(self.passes - 1))
    }

    /// Runs a pass, lets the informers report its bindings, and returns its decisions.
    fn step(&mut self) -> Vec<String> {
        let pass = self.pass();
        let mut lines = Vec::new();
        for placement in pass.placements {
            let names: String = placement.bindings.iter().map(|it| format!(" +{}", it.volume.name())).collect();
            lines.push(format!("{} -> {}{names}", placement.pod.uid, placement.node));
            for Binding { claim, volume, .. } in placement.bindings {
                let storage = self.world.cluster.storage_mut();
                storage.claim_changed(&claim.key(), Some(Arc::new(claim)));
                storage.volume_changed(&volume.key(), Some(Arc::new(volume)));
            }
        }
        lines.extend(
            pass.refusals
                .iter()
                .map(|refusal| format!("{}: {}", refusal.pod.uid, crate::testing::checked_message(refusal))),
        );
        lines
    }

    #[track_caller]
    fn assert_refuses(&mut self, reason: &str) {
        let lines = self.step();
        assert!(lines.len() == 1 && lines[0].contains(reason), "{lines:?}");
    }
}

#[test]
fn the_first_pod_binds_the_claim_and_the_access_mode_places_the_second() {
    for (class, mode, second) in [
        ("local", "ReadWriteOnce", "b -> n1"),
        ("local", "ReadWriteMany", "b -> n1"),
        ("shared", "ReadWriteOnce", "b -> n1"),
        ("shared", "ReadWriteMany", "b -> n2"),
    ] {
        let mut scene = Scene::new(vec![user("a", &["c"]), user("b", &["c"])]).claim("c", class, mode);
        assert_eq!(scene.step(), ["a -> n1 +pvc-c"], "{class} {mode}");
        assert_eq!(scene.step(), [second], "{class} {mode}");
    }
}

#[test]
fn a_temporary_node_gets_no_new_local_volume_and_keeps_its_old_ones() {
    let scene = |class| {
        let mut scene = Scene::new(vec![user("a", &["c"])]).claim("c", class, "ReadWriteOnce");
        scene.make_temporary("n1");
        scene
    };
    assert_eq!(scene("local").step(), ["a -> n2 +pvc-c"]);

    let only_temporary = |class| {
        let mut scene = scene(class);
        scene.make_temporary("n2");
        scene
    };
    assert!(only_temporary("shared").step()[0].ends_with("+pvc-c"));
    only_temporary("local").assert_refuses("0/2 nodes are available: 2 node(s) were temporary");
    let mut immediate = only_temporary("now");
    let class = parse("{'metadata':{'name':'now'},'provisioner':'raftsman.io/local'}");
    immediate.world.cluster.storage_mut().class_changed("now", Some(Arc::new(class)));
    let pass = immediate.pass();
    assert!(pass.placements.is_empty() && pass.refusals[0].message.has(api::cause::CauseType::TemporaryNode));

    let mut bound = Scene::new(vec![user("a", &["c"]), user("b", &["c"])]).claim("c", "local", "ReadWriteOnce");
    assert_eq!(bound.step(), ["a -> n1 +pvc-c"]);
    bound.make_temporary("n1");
    assert_eq!(bound.step(), ["b -> n1"]);
}

#[test]
fn a_single_pod_claim_passes_on_when_its_pod_ends() {
    let mut scene = Scene::new(vec![user("a", &["c"]), user("b", &["c"])]).claim("c", "shared", "ReadWriteOncePod");
    scene.step();
    scene.assert_refuses("2 node(s) unavailable due to PersistentVolumeClaim with ReadWriteOncePod");
    scene.world.cluster.forget("a");
    assert_eq!(scene.step(), ["b -> n1"]);
}

#[test]
fn a_failed_binding_is_made_again_by_the_next_pod() {
    let mut scene = Scene::new(vec![user("a", &["c"]), user("b", &["c"])]).claim("c", "local", "ReadWriteOnce");
    assert_eq!(scene.pass().placements.len(), 1);
    assert!(scene.step().is_empty(), "the binding is in flight");
    scene.world.cluster.forget("a");
    assert_eq!(scene.step(), ["b -> n1 +pvc-c"]);
}

#[test]
fn each_static_volume_serves_one_claim_on_a_node_that_reaches_it() {
    let mut scene = Scene::new(vec![user("a", &["c", "d"]), user("b", &["e"]), user("z", &["f"])]);
    for claim in ["c", "d", "e", "f"] {
        scene = scene.claim(claim, "manual", "ReadWriteOnce");
    }
    let lines = scene.static_volume("v1", "n1").static_volume("v2", "n2").static_volume("v3", "n2").step();
    assert!(["a -> n2 +v2 +v3", "a -> n2 +v3 +v2"].contains(&lines[0].as_str()), "{lines:?}");
    assert_eq!(lines[1], "b -> n1 +v1");
    assert!(lines[2].contains("didn't find available persistent volumes to bind"), "{lines:?}");
}

#[test]
fn a_blocked_pod_is_told_what_to_do() {
    Scene::new(vec![user("a", &["c"])])
        .assert_refuses("0/2 nodes are available: persistentvolumeclaim \"c\" not found");
    let mut scene = Scene::new(vec![user("a", &["c"])]).claim("c", "longhorn", "ReadWriteOnce");
    scene.assert_refuses("raftsman storage-class create longhorn --local");
    let ephemeral = pod_with("a", "'volumes':[{'name':'v','ephemeral':{'volumeClaimTemplate':{'spec':{}}}}]");
    Scene::new(vec![ephemeral]).claim("a-v", "local", "ReadWriteOnce").assert_refuses("pod is not owner");

    let mut scene = Scene::new(vec![user("a", &["c"]), user("b", &["c"])]).claim("c", "local", "ReadWriteOnce");
    scene.step();
    scene.world.cluster.node_gone("n1");
    scene.assert_refuses("is on node n1, which has been deleted");
}

/// The last Pod waits while the claims `c` and `d` are being bound on `n1` and `n2`. Then `n1` gets this spec.
fn after_binding(claims: &[&str], node_spec: &str) -> Scene {
    let scene = Scene::new(vec![user("a", &["c"]), user("b", &["d"]), user("z", claims)]);
    let mut scene = scene.claim("c", "local", "ReadWriteOnce").claim("d", "local", "ReadWriteOnce");
    // Without a path, the volumes are in the agent's data directory.
    let class =
        "{'metadata':{'name':'local'},'provisioner':'raftsman.io/local','volumeBindingMode':'WaitForFirstConsumer'}";
    scene.world.cluster.storage_mut().class_changed("local", Some(Arc::new(parse(class))));
    assert_eq!(scene.step(), ["a -> n1 +pvc-c", "b -> n2 +pvc-d"]);
    let spec = parse::<Node>(&format!("{{'spec':{{{node_spec}}}}}")).spec;
    scene.world.cluster.node_changed(&Node { spec, ..node("n1", ROOMY) });
    scene
}

#[test]
fn the_message_names_each_claim_and_its_node() {
    after_binding(&["c", "d"], "")
        .assert_refuses(r#"Claim "c" is on node n1. Claim "d" is on node n2. No node reaches all"#);
    after_binding(&["c"], "'unschedulable':true").assert_refuses(r#"Claim "c" is on node n1, which is cordoned."#);
    let mut full = after_binding(&["c"], "'taints':[{'key':'node.kubernetes.io/disk-pressure','effect':'NoSchedule'}]");
    full.assert_refuses("Node n1 is short of disk space and holds the volumes of 1 claim(s), including c.");
    let disk = FullDisk::find(&Default::default(), &full.world.cluster).unwrap();
    assert!(disk.describe("other").message.ends_with("1 claim(s) in other namespaces."));
}

#[test]
fn the_message_says_why_a_claim_does_not_get_the_volume_that_it_names() {
    for (volume, expected) in [("v", r#""v": storageClassName does not match"#), ("w", r#""w" does not exist"#)] {
        let mut scene =
            Scene::new(vec![user("a", &["c"])]).claim("c", "local", "ReadWriteOnce").static_volume("v", "n1");
        let mut claim = scene.world.cluster.storage().claim("ns/c").unwrap().clone();
        claim.spec.as_mut().unwrap().volume_name = volume.into();
        scene.world.cluster.storage_mut().claim_changed("ns/c", Some(Arc::new(claim)));
        scene.assert_refuses(expected);
    }
}

#[test]
fn a_missing_claim_is_not_reported_for_a_new_pod() {
    let mut pod = user("a", &["c"]);
    pod.metadata.as_mut().unwrap().creation_timestamp = Some(api::time::to_time(now()));
    let mut scene = Scene::new(vec![pod]);
    let (pass, due) = (scene.pass(), now() + TimeDelta::seconds(2));
    assert!(pass.refusals.is_empty() && pass.wake_at.is_some_and(|at| at <= due));
    assert_eq!(scene.world.pass(due).refusals.len(), 1);
}

#[test]
fn a_trial_shows_its_bindings_to_later_pods_until_it_is_rolled_back() {
    let mut scene = Scene::new(vec![user("a", &["c"]), user("b", &["c"])]).claim("c", "local", "ReadWriteOnce");
    let [a, b] = ["a", "b"].map(|uid| scene.world.pending.get(uid).unwrap().clone());
    let mut trial = Trial::new(&mut scene.world.cluster, now());
    assert_eq!(trial.place(&a, 1).bindings.len(), 1);
    assert_eq!(trial.fitting(&b, &[0, 1]), [1]);
    assert!(trial.place(&b, 1).bindings.is_empty());
    drop(trial);
    assert_eq!(scene.step(), ["a -> n1 +pvc-c"]);
}

#[test]
fn an_outdated_agent_gets_no_pod_whatever_it_tolerates() {
    let agent = |features: &[&str]| {
        let mut node = node("n1", ROOMY);
        let status = node.status.as_mut().unwrap();
        status.node_info.get_or_insert_default().kubelet_version = "v1.36.0".into();
        status.declared_features = features.iter().map(ToString::to_string).collect();
        node
    };
    let pod = || pod_with("a", "'tolerations':[{'operator':'Exists'}]");
    for features in [&[][..], &["Checkpoints", "Files", "RunDeadline"]] {
        let lines = decide(&[agent(features)], vec![pod()]);
        assert!(lines[0].contains("1 node(s) need an agent upgrade to get new Pods"), "{lines:?}");
    }
    assert_eq!(decide(&[agent(api::node_features::DECLARED)], vec![pod()]), ["a -> n1"]);
}

#[test]
fn with_the_pod_network_only_host_ports_conflict() {
    let containers = "'containers':[{'name':'a','ports':[{'containerPort':80}]},{'name':'b'}]";
    let host = format!("'hostNetwork':true,{containers}");
    let pods = vec![pod_with("a", containers), pod_with("b", containers), pod_with("c", &host), pod_with("d", &host)];
    let lines = decide(&[node_with("n1", api::network::POD_NETWORK)], pods);
    assert_eq!(lines[..3], ["a -> n1", "b -> n1", "c -> n1"]);
    assert!(lines[3].contains("didn't have free ports"), "{lines:?}");
}

#[test]
fn a_host_network_pod_runs_where_the_pod_network_is_unavailable() {
    let mut node = node("n1", ROOMY);
    let taint =
        format!("{{'spec':{{'taints':[{{'key':'{}','effect':'NoSchedule'}}]}}}}", api::network::UNAVAILABLE_TAINT);
    node.spec = parse::<Node>(&taint).spec;
    let lines = decide(&[node], vec![pod_with("a", ""), pod_with("b", "'hostNetwork':true")]);
    assert_eq!(lines, ["b -> n1", "a: 0/1 nodes are available: 1 node(s) had untolerated taint(s)."]);
}

#[test]
fn a_retry_excludes_its_failed_node_unless_a_volume_ties_it_there() {
    for avoided in ["'broken':['n1']", "'suspect':['n1'],'strict':true"] {
        for (class, expected) in [("local", "retry -> n1"), ("shared", "were avoided after failures")] {
            let mut scene = Scene::new(vec![user("failed", &["c"])]).claim("c", class, "ReadWriteOnce");
            assert_eq!(scene.step(), ["failed -> n1 +pvc-c"]);
            scene.world.pod_gone("failed");
            // With n2 busy, a mere preference for it would not keep the retry off n1.
            let port = "'containers':[{'ports':[{'containerPort':80,'hostPort':80}]}]";
            let volume = "'volumes':[{'name':'c','persistentVolumeClaim':{'claimName':'c'}}]";
            scene.world.see_at(pod_with("busy", &format!("{port},'nodeName':'n2'")), now());
            scene.world.see_at(pod_with("retry", &format!("{port},{volume},'avoidedNodes':{{{avoided}}}")), now());
            let lines = scene.step();
            assert!(lines.concat().contains(expected), "{avoided}, {class}: {lines:?}");
        }
    }
}
