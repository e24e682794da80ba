//! Compaction by volume.

use serde_json::Value;
use tests::members::{Members, Program, Setup};
use tests::patience::{eventually, seconds};
use tests::sim::scenario;
use tests::small_disk::large_secret;

#[test]
fn heavy_writes_are_compacted_early_and_no_watch_cache_relists() {
    scenario(|| {
        let flags = ["--quota-backend-bytes", "16000000"].map(str::to_owned).into();
        let members = Members::start_with(Setup { count: 3, flags, ..Setup::of(Program::Server) });
        let client = members.admin(0, "default");
        let page: Value = serde_json::from_str(&client.get_raw("/api/v1/namespaces?limit=1").unwrap()).unwrap();
        let next = format!("/api/v1/namespaces?limit=1&continue={}", page["metadata"]["continue"].as_str().unwrap());
        for round in 0..2 {
            std::thread::sleep(seconds(25));
            client.get_raw(&next).expect("the revisions of the latest interval are kept");
            (0..5).for_each(|number| client.create(&large_secret(5 * round + number)));
        }
        let expired = eventually(seconds(30), || client.get_raw(&next).err().ok_or("it is not compacted".to_owned()));
        assert!(expired.to_string().contains("continue parameter is too old"), "{expired}");
        for member in 0..3 {
            members.admin(member, "default").get_raw("/api/v1/namespaces").expect("its watch cache is current");
            assert!(!members.log(member).contains("fell behind a compaction"));
        }
    });
}
