//! `raftsman cron import`.
