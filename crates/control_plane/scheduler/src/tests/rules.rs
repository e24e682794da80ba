//! What a pass makes of rules that Pods have about each other: named scenarios first, then what must hold for any rules.

use api::meta::Object;
use api::proto::core_v1::{Node, Pod, Taint};
use api::proto::json;
use proptest::prelude::*;

use crate::model::marks::Labels;
use crate::model::pod::{Pools, SeenPod};
use crate::testing::{ROOMY, World, decide, node, now, on, pod, world};

/// A node of a zone; without a zone it has no such label.
fn in_zone(name: &str, zone: &str) -> Node {
    let mut node = node(name, ROOMY);
    let labels = &mut node.metadata.as_mut().unwrap().labels;
    labels.insert("host".into(), name.into());
    if !zone.is_empty() {
        labels.insert("zone".into(), zone.into());
    }
    node
}

fn zones() -> [Node; 3] {
    [in_zone("a1", "a"), in_zone("a2", "a"), in_zone("b1", "b")]
}

/// A Pod with the label `app`, whose spec has this besides.
fn app(name: &str, app: &str, rules: &str) -> Pod {
    let rules = if rules.is_empty() { "{}" } else { rules };
    let asked = json::decode::<Pod>(format!(r#"{{"spec": {rules}}}"#).as_bytes()).expect("valid JSON").value;
    let mut pod = pod(name, &[]);
    pod.metadata.as_mut().unwrap().namespace = "default".into();
    pod.metadata.as_mut().unwrap().labels.insert("app".into(), app.into());
    let (spec, asked) = (pod.spec.as_mut().unwrap(), asked.spec.unwrap_or_default());
    (spec.affinity, spec.topology_spread_constraints) = (asked.affinity, asked.topology_spread_constraints);
    spec.node_selector = asked.node_selector;
    pod
}

/// A term that is about Pods of an app.
fn term(app: &str, key: &str) -> String {
    format!(r#"{{"topologyKey": "{key}", "labelSelector": {{"matchLabels": {{"app": "{app}"}}}}}}"#)
}

fn must(rule: &str, app: &str, key: &str) -> String {
    format!(
        r#"{{"affinity": {{"{rule}": {{"requiredDuringSchedulingIgnoredDuringExecution": [{}]}}}}}}"#,
        term(app, key)
    )
}

fn better(rule: &str, app: &str, key: &str) -> String {
    let preferred = format!(r#"[{{"weight": 100, "podAffinityTerm": {}}}]"#, term(app, key));
    format!(r#"{{"affinity": {{"{rule}": {{"preferredDuringSchedulingIgnoredDuringExecution": {preferred}}}}}}}"#)
}

/// Spread over domains; `more` are further fields of the constraint.
fn spread(app: &str, key: &str, action: &str, more: &str) -> String {
    let selector = format!(r#"{{"matchLabels": {{"app": "{app}"}}}}"#);
    format!(
        r#"{{"topologySpreadConstraints": [{{"maxSkew": 1, "topologyKey": "{key}", "whenUnsatisfiable": "{action}",
            "labelSelector": {selector}{more}}}]}}"#
    )
}

#[test]
fn who_must_be_far_gets_a_domain_of_its_own() {
    let far = must("podAntiAffinity", "web", "zone");
    let pods = (1..=3).map(|index| app(&format!("p{index}"), "web", &far)).collect();
    assert_eq!(
        decide(&zones(), pods),
        ["p1 -> a1", "p2 -> b1", "p3: 0/3 nodes are available: 3 node(s) didn't match pod anti-affinity rules."]
    );
}

#[test]
fn who_wants_others_far_keeps_them_away_later() {
    let hermit = app("hermit", "hermit", &must("podAntiAffinity", "web", "zone"));
    let pods = vec![hermit, app("p1", "web", ""), app("p2", "db", "")];
    assert_eq!(decide(&zones(), pods), ["hermit -> a1", "p1 -> b1", "p2 -> a2"]);
    let hermit = app("hermit", "hermit", &must("podAntiAffinity", "web", "zone"));
    assert_eq!(
        decide(&zones()[..1], vec![hermit, app("p1", "web", "")]),
        ["hermit -> a1", "p1: 0/1 nodes are available: 1 node(s) didn't satisfy existing pods anti-affinity rules."]
    );
}

#[test]
fn who_must_be_near_follows_and_only_a_series_has_a_first() {
    let near = must("podAffinity", "web", "zone");
    let alone = "db: 0/3 nodes are available: 3 node(s) didn't match pod affinity rules.";
    assert_eq!(decide(&zones(), vec![app("db", "db", &near)]), [alone]);
    let pods = vec![app("p1", "web", &near), app("p2", "web", &near), app("db", "db", &near), app("x", "x", "")];
    assert_eq!(decide(&zones(), pods), ["p1 -> a1", "p2 -> a2", "db -> a1", "x -> b1"]);
}

#[test]
fn all_terms_want_the_same_pods_near() {
    let terms = format!(
        "[{}, {}]",
        term("web", "zone"),
        r#"{"topologyKey": "zone", "labelSelector": {"matchLabels": {"tier": "1"}}}"#
    );
    let both =
        format!(r#"{{"affinity": {{"podAffinity": {{"requiredDuringSchedulingIgnoredDuringExecution": {terms}}}}}}}"#);
    let mut first = app("tier", "db", "");
    first.metadata.as_mut().unwrap().labels.insert("tier".into(), "1".into());
    let told = decide(&zones()[..1], vec![first, app("web", "web", ""), app("p", "x", &both)]);
    assert_eq!(told[2], "p: 0/1 nodes are available: 1 node(s) didn't match pod affinity rules.");
}

#[test]
fn pods_are_spread_over_domains_not_over_nodes() {
    let nodes = [in_zone("a1", "a"), in_zone("a2", "a"), in_zone("b1", "b"), in_zone("none", "")];
    let even = spread("web", "zone", "DoNotSchedule", "");
    let pods = (1..=4).map(|index| app(&format!("p{index}"), "web", &even)).collect();
    assert_eq!(decide(&nodes, pods), ["p1 -> a1", "p2 -> b1", "p3 -> a2", "p4 -> b1"]);
    let mut cordoned = in_zone("b1", "b");
    cordoned.spec.as_mut().unwrap().unschedulable = true;
    let pods = || (1..=2).map(|index| app(&format!("p{index}"), "web", &even)).collect::<Vec<_>>();
    assert_eq!(
        decide(&[in_zone("a1", "a"), cordoned.clone(), in_zone("none", "")], pods()),
        [
            "p1 -> a1",
            "p2: 0/3 nodes are available: 1 node(s) didn't match pod topology spread constraints, \
             1 node(s) didn't match pod topology spread constraints (missing required label), 1 node(s) were unschedulable."
        ]
    );
    let even = spread("web", "zone", "DoNotSchedule", r#", "nodeTaintsPolicy": "Honor""#);
    let pods = (1..=2).map(|index| app(&format!("p{index}"), "web", &even)).collect();
    assert_eq!(
        decide(&[in_zone("a1", "a"), cordoned], pods),
        ["p1 -> a1", "p2 -> a1"],
        "the closed node doesn't count"
    );
}

#[test]
fn what_counts_as_a_domain_is_the_pods_choice() {
    let mut tainted = in_zone("b1", "b");
    tainted.spec.as_mut().unwrap().taints =
        vec![Taint { key: "gpu".into(), effect: "NoSchedule".into(), ..Default::default() }];
    let last = |nodes: &[Node], more: &str, selector: &str| {
        let rules = spread("web", "zone", "DoNotSchedule", more).replacen('{', &format!("{{{selector}"), 1);
        let pods = (1..=2).map(|index| app(&format!("p{index}"), "web", &rules)).collect();
        decide(nodes, pods).pop().unwrap().starts_with("p2 -> ")
    };
    let tainted = [in_zone("a1", "a"), tainted];
    assert!(!last(&tainted, "", ""));
    assert!(last(&tainted, r#", "nodeTaintsPolicy": "Honor""#, ""));
    let picky = r#""nodeSelector": {"zone": "a"}, "#;
    assert!(last(&zones(), "", picky), "the other zone doesn't count, for the Pod doesn't want it");
    assert!(!last(&zones(), r#", "nodeAffinityPolicy": "Ignore""#, picky));
    assert!(!last(&zones(), r#", "minDomains": 2"#, picky), "one domain is too few, so it counts as if one were empty");
}

#[test]
fn wishes_decide_among_nodes_that_are_open() {
    let pods = |rules: &str| vec![app("web", "web", ""), app("p", "db", rules)];
    assert_eq!(decide(&zones(), pods(&better("podAffinity", "web", "host")))[1], "p -> a1");
    assert_eq!(decide(&zones(), pods(&better("podAntiAffinity", "web", "zone")))[1], "p -> b1");
    assert_eq!(decide(&zones(), pods(&spread("web", "zone", "ScheduleAnyway", "")))[1], "p -> b1");
    // The one that runs has the wish, and the one that comes fulfils it.
    let pods = vec![app("fan", "db", &better("podAffinity", "web", "host")), app("p", "web", "")];
    assert_eq!(decide(&zones(), pods)[1], "p -> a1");
}

#[test]
fn rules_reach_other_namespaces_where_they_say_so() {
    let far = |scope: &str| {
        let term = term("web", "host").replacen('{', &format!("{{{scope}"), 1);
        format!(
            r#"{{"affinity": {{"podAntiAffinity": {{"requiredDuringSchedulingIgnoredDuringExecution": [{term}]}}}}}}"#
        )
    };
    let is_refused = |scope: &str| {
        let mut other = app("web", "web", "");
        other.metadata.as_mut().unwrap().namespace = "other".into();
        let mut scene = world(&zones()[..1], vec![other, app("p", "x", &far(scope))]);
        scene.cluster.namespace_changed("other", Labels::from([("team".into(), "red".into())]));
        scene.pass(now()).placements.len() == 1
    };
    assert!(!is_refused(""));
    assert!(is_refused(r#""namespaces": ["other"], "#));
    assert!(is_refused(r#""namespaceSelector": {}, "#));
    assert!(is_refused(r#""namespaceSelector": {"matchLabels": {"team": "red"}}, "#));
    assert!(!is_refused(r#""namespaceSelector": {"matchLabels": {"team": "blue"}}, "#));
}

#[test]
fn a_namespace_may_be_labelled_while_its_pods_run() {
    let scope = r#"{"namespaceSelector": {"matchLabels": {"team": "red"}}, "topologyKey"#;
    let far = must("podAntiAffinity", "web", "host").replace(r#"{"topologyKey"#, scope);
    let mut other = app("web", "web", "");
    other.metadata.as_mut().unwrap().namespace = "other".into();
    let mut scene = world(&zones()[..1], vec![other, app("p", "x", &far)]);
    let mut placed_with = |labels: &[(&str, &str)]| -> Vec<String> {
        let labels = labels.iter().map(|(key, value)| ((*key).to_owned(), (*value).to_owned())).collect();
        scene.cluster.namespace_changed("other", labels);
        placed(&mut scene)
    };
    assert_eq!(placed_with(&[("team", "red")]), ["web"]);
    assert_eq!(placed_with(&[("team", "red"), ("size", "s")]), [""; 0]);
    assert_eq!(placed_with(&[("team", "blue")]), ["p"]);
}

/// Who runs is counted before, while and after a rule about it is known. Who leaves counts no more where Pods are spread.
#[test]
fn pods_that_run_are_counted_as_they_come_change_and_go() {
    let mut scene = world(&zones()[..1], vec![]);
    let mut web = on("a1", app("web", "web", ""));
    scene.see(web.clone());
    let even = spread("web", "host", "DoNotSchedule", r#", "minDomains": 2"#);
    for (name, rules) in [("far", must("podAntiAffinity", "web", "host")), ("even", even)] {
        scene.see(app(name, "web", &rules));
    }
    assert_eq!(placed(&mut scene), [""; 0]);
    web.metadata.as_mut().unwrap().deletion_timestamp = Some(api::time::to_time(now()));
    scene.see(web.clone());
    assert_eq!(placed(&mut scene), ["even"]);
    scene.cluster.forget("even");
    web.metadata.as_mut().unwrap().labels.clear();
    scene.see(web);
    assert_eq!(placed(&mut scene), ["far"]);
}

fn placed(scene: &mut World) -> Vec<String> {
    scene.pass(now()).placements.iter().map(|placement| placement.pod.uid.to_string()).collect()
}

#[test]
fn a_thousand_pods_with_rules_take_moments() {
    let nodes: Vec<Node> = (0..1_000).map(|index| in_zone(&format!("n{index}"), &format!("z{}", index % 10))).collect();
    let far = must("podAntiAffinity", "web", "host");
    let even = spread("web", "zone", "DoNotSchedule", "");
    let rules = format!("{}, {}", far.strip_suffix('}').unwrap(), even.strip_prefix('{').unwrap());
    let pods = (0..1_000).map(|index| app(&format!("p{index}"), "web", &rules)).collect();
    let mut scene = world(&nodes, pods);
    let steps = crate::steps::of(|| {
        while !scene.pending.is_empty() {
            assert!(!scene.pass(now()).placements.is_empty());
        }
    });
    // About 8 for each pair of a Pod and a node. Also visiting the placed Pods would take 500 for each.
    assert!((1_000_000..16_000_000).contains(&steps), "{steps}");
    assert!(scene.cluster.offers().all(|(_, node, _)| node.pods.len() == 1));
}

/// Each Pod has a rule of its own, so each stands in a line of its own.
#[test]
fn a_full_cluster_tells_thousands_of_rules_in_moments() {
    let nodes: Vec<Node> = (0..1_000).map(|index| node(&format!("n{index}"), &[("pods", "0")])).collect();
    let pods = (0..2_000).map(|index| {
        let name = format!("p{index}");
        app(&name, &name, &spread(&name, "zone", "DoNotSchedule", ""))
    });
    let mut scene = world(&nodes, pods.collect());
    let mut told = 0;
    let steps = crate::steps::of(|| {
        while told < 2_000 {
            let pass = scene.pass(now());
            assert_eq!(pass.refusals[0].message.message, "0/1000 nodes are available: 1000 Too many pods.");
            told += pass.refusals.len();
        }
    });
    // Comparing each Pod with each node would take two million.
    assert!((1_000..100_000).contains(&steps), "{steps}");
}

/// A manifest may have room for tens of thousands of terms.
#[test]
fn terms_take_no_more_room_together_than_alone() {
    let terms = vec![term("web", "zone"); 1_000].join(", ");
    let near = format!(
        r#"{{"affinity": {{"podAffinity": {{"requiredDuringSchedulingIgnoredDuringExecution": [{terms}]}}}}}}"#
    );
    let class = SeenPod::of(&app("p", "web", &near), &mut Pools::default()).class;
    assert_eq!(class.rules.iter().map(|rule| rule.selections.len()).sum::<usize>(), 2_000);
}

/// What a Pod of the property below asks.
#[derive(Debug, Clone, Copy)]
struct Asks {
    app: &'static str,
    rule: &'static str,
    about: &'static str,
    key: &'static str,
}

fn asks() -> impl Strategy<Value = Asks> {
    let apps = || prop::sample::select(vec!["x", "y"]);
    let rules = prop::sample::select(vec!["none", "near", "far", "even"]);
    (apps(), rules, apps(), prop::sample::select(vec!["zone", "host"])).prop_map(|(app, rule, about, key)| Asks {
        app,
        rule,
        about,
        key,
    })
}

/// Whether a Pod may go to a node, by the words of the rules: it looks at each Pod that is there.
fn may_go(asks: Asks, node: &Node, nodes: &[Node], there: &[(Asks, Node)]) -> bool {
    let domain = |node: &Node, key: &str| node.meta().labels.get(key).cloned();
    let together = |other: &Node, key: &str| domain(node, key).is_some() && domain(node, key) == domain(other, key);
    let unwelcome =
        there.iter().any(|(other, at)| other.rule == "far" && other.about == asks.app && together(at, other.key));
    let meant: Vec<&Node> = there.iter().filter(|(other, _)| other.app == asks.about).map(|(_, at)| at).collect();
    let is_meant = asks.app == asks.about;
    let agrees = match asks.rule {
        "near" => {
            let is_first = is_meant && meant.iter().all(|at| domain(at, asks.key).is_none());
            domain(node, asks.key).is_some() && (is_first || meant.iter().any(|at| together(at, asks.key)))
        }
        "far" => !meant.iter().any(|at| together(at, asks.key)),
        "even" => {
            let pods = |node: &Node| meant.iter().filter(|at| domain(at, asks.key) == domain(node, asks.key)).count();
            let least = nodes.iter().filter(|node| domain(node, asks.key).is_some()).map(pods).min().unwrap_or(0);
            domain(node, asks.key).is_some() && pods(node) + usize::from(is_meant) <= least + 1
        }
        _ => true,
    };
    let has_room = there.iter().filter(|(_, at)| at.name() == node.name()).count() < 3;
    agrees && !unwelcome && has_room
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(256))]

    /// Whoever gets a node may go there, and whoever gets none may go nowhere.
    #[test]
    fn no_placement_breaks_a_rule(
        nodes in prop::collection::vec(prop::sample::select(vec!["", "a", "b", "c"]), 1..6),
        pods in prop::collection::vec(asks(), 0..16),
    ) {
        let nodes: Vec<Node> = nodes.iter().enumerate().map(|(index, zone)| {
            let mut node = in_zone(&format!("n{index}"), zone);
            node.status = crate::testing::node("", &[("cpu", "4"), ("memory", "8Gi"), ("pods", "3")]).status;
            node
        }).collect();
        let of = |asks: &Asks| match asks.rule {
            "near" => must("podAffinity", asks.about, asks.key),
            "far" => must("podAntiAffinity", asks.about, asks.key),
            "even" => spread(asks.about, asks.key, "DoNotSchedule", ""),
            _ => String::new(),
        };
        let named = pods.iter().enumerate().map(|(index, asks)| app(&index.to_string(), asks.app, &of(asks))).collect();
        let mut scene = world(&nodes, named);
        let mut there: Vec<(Asks, Node)> = Vec::new();
        loop {
            let pass = scene.pass(now());
            for placement in &pass.placements {
                let asks = pods[placement.pod.uid.parse::<usize>().unwrap()];
                let node = nodes.iter().find(|node| node.name() == placement.node).unwrap();
                prop_assert!(may_go(asks, node, &nodes, &there), "{asks:?} to {} beside {there:?}", placement.node);
                there.push((asks, node.clone()));
            }
            if pass.placements.is_empty() {
                break;
            }
        }
        prop_assert_eq!(there.len() + scene.pending.len(), pods.len());
        for (_, waiting) in scene.pending.heads(None) {
            let asks = pods[waiting.uid.parse::<usize>().unwrap()];
            for node in &nodes {
                prop_assert!(!may_go(asks, node, &nodes, &there), "{asks:?} could go to {}", node.name());
            }
        }
    }
}
