//! `raftsman node disable-gpu|enable-gpu`

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use api::devices::{self, DISABLED, ENABLED};
use api::meta::Object;
use clap::Args;
use exit_code::Failure;
use proto::core_v1::Node;

use crate::connection::Connection;

/// An agent reads its Node every 10 seconds.
const CONFIRM_WITHIN: Duration = Duration::from_secs(30);
const POLL_INTERVAL: Duration = Duration::from_millis(250);

#[derive(Debug, Args)]
pub struct GpuArgs {
    /// Name of the node
    node: String,
    /// Name of the GPU or other device, such as 0, or in full nvidia.com/gpu=0
    device: String,
    #[command(flatten)]
    connection: Connection,
}

pub async fn run(args: GpuArgs, disable: bool) -> Result<(), Failure> {
    let (session, name) = (args.connection.open()?, args.node.trim_start_matches("node/"));
    let device = resolve(&session.client.get::<Node>("", name).await?, &args.device)?;
    let change = |node: &mut Node| {
        let disabled = &mut node.spec.get_or_insert_default().disabled_devices;
        let was_disabled = disabled.contains(&device);
        disabled.retain(|other| *other != device);
        disabled.extend(disable.then(|| device.clone()));
        was_disabled != disable
    };
    let (mut node, has_changed) = session.change(name, false, change).await?;
    let ((word, old_state), begun) =
        (if disable { ("disabled", ENABLED) } else { ("enabled", DISABLED) }, Instant::now());
    while devices::reported(&node).iter().any(|it| it.name == device && it.state == old_state) {
        if !node.status.as_ref().is_some_and(|status| api::condition::is_true(&status.conditions, "Ready")) {
            eprintln!("Node {name} is not ready. The change takes effect when its agent is back.");
            break;
        }
        if begun.elapsed() > CONFIRM_WITHIN {
            return Err(Failure::Failed(format!(
                "the change is stored, but node {name} has not {word} {device} yet; check that its agent runs"
            )));
        }
        tokio::time::sleep(POLL_INTERVAL).await;
        node = session.client.get("", name).await?;
    }
    println!("node/{name} {device} {}{word}", if has_changed { "" } else { "already " });
    Ok(())
}

/// The full name of the one device that `given` stands for.
fn resolve(node: &Node, given: &str) -> Result<String, Failure> {
    let known = devices::reported(node).iter().map(|it| &it.name).chain(devices::disabled(node));
    let known: BTreeSet<&str> = known.map(String::as_str).collect();
    let matching: Vec<_> = known.iter().filter(|it| **it == given || it.ends_with(&format!("={given}"))).collect();
    let all = api::text::line(&known.iter().copied().collect::<Vec<_>>().join(", "), 1024);
    let problem = match matching[..] {
        [device] => return Ok((*device).to_owned()),
        [] if known.is_empty() => "lists no devices".to_owned(),
        [] => format!("has no device {given:?}; choose one of {all}"),
        _ => format!("has several devices named {given:?}; choose one of {all}"),
    };
    Err(Failure::Failed(format!("node {} {problem}", node.name())))
}
