//! Joins, snapshots, certificates, clocks and disks.

mod agent_outage;
mod alarms;
mod capacity;
mod certificates;
mod clocks;
mod compaction;
mod interrupted_joins;
mod old_results;
mod snapshots;
