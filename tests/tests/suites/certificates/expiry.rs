//! Kubeconfigs that were out of reach for longer than their certificates last.

use std::path::Path;
use std::time::{Duration, SystemTime};

use pki::seal::ClusterKey;
use pki::{Keyring, Subject};
use tests::team::Team;

use super::{assert_contains, client_certificate, copy_of, now, raftsman, set_identity, text, wait_until};

const DAY: Duration = Duration::from_secs(86_400);

/// Gives a kubeconfig a 90-day certificate that was issued `days` ago.
fn age(kubeconfig: &str, data_dir: &Path, subject: &Subject<'_>, days: u32) {
    let key = ClusterKey::read(&data_dir.join("pki/cluster.key")).unwrap();
    let keyring = Keyring::open(&std::fs::read(data_dir.join("pki/keyring.json")).unwrap(), &key).unwrap();
    let issued = keyring.api.signer().issue(subject, DAY * 90, (SystemTime::now() - DAY * days).into());
    set_identity(Path::new(kubeconfig), &issued.unwrap());
}

#[test]
fn an_admins_copy_warns_early_and_one_command_replaces_it() {
    let team = Team::start();
    let (data_dir, admin) = (team.data_dir("a"), Subject::client("admin", "system:masters"));
    let copy = copy_of(&team.admin(), &team.folder().join("laptop"));
    let path = copy.kubeconfig();
    age(&path, &data_dir, &admin, 60);
    assert!(!copy.raftsman(&["job", "list"]).stderr.contains("Warning"));

    age(&path, &data_dir, &admin, 70);
    std::fs::write(&path, format!("# my notes\n{}", std::fs::read_to_string(&path).unwrap())).unwrap();
    assert_contains(&copy.raftsman(&["job", "list"]).stderr, "renew it with `raftsman certificate renew`");
    copy.raftsman(&["certificate", "renew"]).ok();
    assert!(client_certificate(Path::new(&path)).not_after.timestamp() > now() + 89 * 86_400);
    assert!(std::fs::read_to_string(&path).unwrap().starts_with("# my notes\n"));
    assert!(!copy.raftsman(&["job", "list"]).stderr.contains("Warning"));
    copy.kubectl(&["get", "nodes"]).ok();

    age(&path, &data_dir, &admin, 91);
    assert_contains(&copy.raftsman(&["certificate", "renew"]).fails(4), "admin.kubeconfig from a server");
    raftsman(&["certificate", "renew", "--data-dir", text(&data_dir), "--admin-kubeconfig", &path]).ok();
    copy.kubectl(&["get", "nodes"]).ok();

    // Another user's certificate neither extends itself nor is overwritten with the admin's.
    age(&path, &data_dir, &Subject::client("bob", "developers"), 1);
    assert_contains(&copy.raftsman(&["certificate", "renew"]).fails(4), "raftsman user add");
    assert_contains(&copy.raftsman(&["certificate", "rotate-ca"]).fails(4), "forbidden");
    let refused = raftsman(&["certificate", "renew", "--data-dir", text(&data_dir), "--admin-kubeconfig", &path]);
    assert_contains(&refused.fails(1), "is not an admin kubeconfig of this cluster");

    let configure = |args: &[&str]| team.raftsman(&[&["certificate", "configure"], args].concat());
    assert_contains(&configure(&["--lifetime", "5s"]).fails(2), "between 20s and 1825d");
    assert_contains(&configure(&["--add-san", "lb:6443"]).fails(2), "without a scheme or port");
    configure(&["--add-san", "LB.example.com"]).ok();
    let by_name = || team.admin().kubectl(&["get", "nodes", "--tls-server-name", "lb.example.com"]).code == Some(0);
    wait_until("the new name verifies", by_name);
    configure(&["--remove-san", "lb.example.com"]).ok();
    wait_until("the name is gone", || !by_name());
}
