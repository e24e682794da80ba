//! What the API server computes about queues on request: positions, expected starts and the visibility API.

mod causes;
mod nodes;
mod positions;
mod settings;

use serde_json::{Value, json};
use tests::cluster::{Client, Cluster};
use tests::fields::parse;
use tests::patience::{eventually, seconds};
use tests::queues::kueue;
use tests::sim::scenario;

use crate::rules::SOON;

/// The cases share a cluster. Each has its own namespaces and queues.
#[test]
fn queues_explain_themselves() {
    scenario(|| {
        let cluster = Cluster::start(&["--runtime", "simulated"]);
        let admin = cluster.client();
        admin.create(&kueue("ResourceFlavor", "any", json!({})));
        positions::tenants_see_positions_and_only_their_own_names(&admin);
        positions::earlier_runs_give_an_estimate(&admin);
        settings::flags_set_and_remove_annotations(&admin);
        settings::what_has_no_effect_gets_a_warning(&admin);
        causes::bad_input_is_explained(&admin);
    });
}

/// Waits until `job why -o json` satisfies `is_expected`, and returns it.
#[track_caller]
fn why(client: &Client, name: &str, is_expected: impl Fn(&Value) -> bool) -> Value {
    eventually(SOON, || {
        let why = parse(&client.raftsman(&["job", "why", name, "-o", "json"]).ok());
        if is_expected(&why) {
            return Ok(why);
        }
        std::thread::sleep(seconds(1) / 4);
        Err(format!("{why:#}"))
    })
}
