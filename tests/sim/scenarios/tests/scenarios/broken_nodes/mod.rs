//! Nodes that fail every Pod, crash, reboot or vanish.

mod full_cluster;
mod harness;

use harness::on_nodes;
