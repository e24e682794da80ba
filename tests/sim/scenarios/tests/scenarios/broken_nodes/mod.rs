//! Nodes that fail every Pod, crash, reboot or vanish.

mod avoidance;
mod full_cluster;
mod harness;
mod idle_array;
mod kept;
mod lost_nodes;
mod requeue;
mod shared_blame;

use harness::on_nodes;
