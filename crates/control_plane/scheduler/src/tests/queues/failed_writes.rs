//! Queued Jobs whose binds fail.

use serde_json::json;

use super::lab::{FOREVER, Fault, Lab, is_bind, job};
use crate::Settings;

#[test]
fn a_preemptor_whose_bind_fails_keeps_its_nodes_and_needs_no_further_victim() {
    for fault in [Fault::RequestLost, Fault::ResponseLost, Fault::Rejected(0), Fault::LeaderDies] {
        let mut lab = Lab::new(3, Settings::default());
        lab.queue("owner", 24, json!({}));
        lab.queue("guest", 0, json!({}));
        ["a", "b", "c"].into_iter().for_each(|name| lab.run(name, job("guest", 8, FOREVER)));
        lab.store.fail(1, is_bind, fault);
        lab.submit("gang", job("owner", 8, FOREVER).gang(2));
        lab.tick(35);
        assert_eq!((lab.running("gang"), lab.victims().len()), (2, 2), "{fault:?}");
    }
}
