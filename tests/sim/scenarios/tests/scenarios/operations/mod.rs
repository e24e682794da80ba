//! Joins, snapshots, certificates, clocks and disks.

mod alarms;
mod certificates;
mod clocks;
mod interrupted_joins;
mod snapshots;
