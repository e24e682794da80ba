//! What `certificate renew` does with the addresses in a kubeconfig.

use std::process::Command;

use tests::patience::{until_ok, wait_for_text};
use tests::process::{Ran, binary};
use tests::team::{Setup, Team};

use super::{assert_contains, run, text};

#[test]
fn renewal_replaces_a_removed_server_and_keeps_a_load_balancer_that_is_down() {
    let mut team = Team::prepare(Setup::default());
    team.init("a", &["--tls-san", &team.host("balancer")]);
    team.join_server("b", &[]);
    let [a, b, balancer] = ["a", "b", "balancer"].map(|name| team.api_url(name));
    let (admin, cache) = (team.admin_at("a"), team.folder().join("cache"));
    let [direct, balanced] = ["direct", "balanced"].map(|name| text(&team.folder().join(name)).to_owned());
    let read = |path: &str| std::fs::read_to_string(path).unwrap();
    let as_user = |path: &str, args: [&str; 2]| {
        Ran::run(Command::new(binary("raftsman")).args(args).args(["--kubeconfig", path]).env("XDG_CACHE_HOME", &cache))
    };
    run(&admin, &format!("user add alice --role edit --server {b} --out {direct}")).ok();
    std::fs::write(&balanced, read(&direct).replace(&b, &format!("{balancer},{b}"))).unwrap();
    for path in [&direct, &balanced] {
        until_ok(|| as_user(path, ["job", "list"]));
    }

    until_ok(|| run(&admin, "member remove b"));
    team.kill("b");
    run(&admin, "certificate rotate-ca --retire-old --force").ok();
    wait_for_text(&[&format!("Replaced {b}")], || as_user(&direct, ["certificate", "renew"]).ok());
    assert!(read(&direct).starts_with("# Written by") && read(&direct).contains(&a) && !read(&direct).contains(&b));
    as_user(&direct, ["job", "list"]).ok();
    admin.kubectl(&["get", "jobs", "--kubeconfig", &direct]).ok();

    assert_contains(&as_user(&balanced, ["certificate", "renew"]).stderr, "may be a load balancer");
    assert_contains(&read(&balanced), &format!("{balancer},{a}"));
}
