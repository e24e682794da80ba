//! What is wrong with a cluster: the one list behind `raftsman status`, `node list`, the console and the alerts.
