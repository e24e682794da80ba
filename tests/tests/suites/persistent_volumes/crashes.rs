//! The agent is killed again and again while it creates some volumes and deletes others.

use std::fs;

use tests::dice::{Dice, rounds};
use tests::patience::{eventually, seconds};
use tests::team::Team;

use super::{claim, create_all, output, pod};

#[test]
fn kills_lose_no_data_and_leave_no_released_volume() {
    let (mut team, mut dice) = (Team::start(), Dice::thrown());
    team.join_agent("n1", &[]);
    let admin = team.admin();
    let rounds = rounds("RAFTSMAN_VOLUME_KILLS", 2);
    for round in 0..rounds {
        let (kept, writer) = (format!("kept-{round}"), format!("writer-{round}"));
        // Each round deletes the claim `scratch` and uses its name again. A deletion of 2,000 files can be interrupted.
        admin.kubectl(&["delete", "pod/filler", "pvc/scratch", "--ignore-not-found"]).ok();
        create_all(
            &admin,
            [
                claim("scratch", None, "ReadWriteOnce"),
                claim(&kept, None, "ReadWriteOnce"),
                pod("filler", "scratch", "ls -A /srv; cd /srv; seq 2000 | xargs touch"),
                pod(&writer, &kept, &format!("echo {round} >> /srv/file")),
            ],
        );
        for _ in 0..2 {
            std::thread::sleep(dice.millis(0..600));
            team.restart("n1");
        }
        assert_eq!(output(&admin, "filler"), "", "round {round}");
        output(&admin, &writer);
    }
    admin.kubectl(&["delete", "pod/filler", "pvc/scratch"]).ok();

    let root = team.data_dir("n1").join("agent/persistent-volumes");
    let mut expected: Vec<String> = (0..rounds).map(|round| format!("{round}\n")).collect();
    expected.sort();
    eventually(seconds(90), || {
        let volumes = fs::read_dir(&root).unwrap().map(|entry| entry.unwrap());
        let volumes = volumes.filter(|entry| entry.file_name().to_string_lossy().starts_with("pvc-"));
        let content = |entry: fs::DirEntry| fs::read_to_string(entry.path().join("data/file")).unwrap_or_default();
        let mut found: Vec<String> = volumes.map(content).collect();
        found.sort();
        let attached = fs::read_dir(root.with_file_name("mounts")).unwrap().count();
        if found == expected && attached == 0 { Ok(()) } else { Err(format!("{found:?}, {attached} Pods attached")) }
    });
}
