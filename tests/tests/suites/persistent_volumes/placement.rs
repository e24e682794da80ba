//! Which nodes get a local volume.

use tests::patience::seconds;
use tests::team::Team;

use super::{claim, create_all, job, pod, pod_on, volume_of, wait_for_why};

#[test]
fn a_lasting_local_volume_waits_for_a_permanent_node() {
    let mut team = Team::start();
    team.join_agent("n1", &["--temporary", "15m"]);
    let client = team.admin();
    create_all(&client, ["data", "other"].map(|name| claim(name, None, "ReadWriteOnce")));
    client.create(&job(&pod("scheduled", "data", "echo rows > /srv/table"), 1));
    client.create(&job(&pod_on("n1", "pinned", "other", "true"), 1));
    wait_for_why(&client, "scheduled", "1 node(s) were temporary");
    wait_for_why(&client, "pinned", "This node is temporary");
    client.delete("job", "pinned");

    team.join_agent("n2", &[]);
    client.wait_for_job("scheduled", "Complete", seconds(120));
    let (volume, _) = volume_of(&client, "data");
    assert_eq!(client.get("pv", &volume)["status"]["directory"]["node"], "n2");
}
