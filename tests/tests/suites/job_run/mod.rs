//! `raftsman job run` and `raftsman cron create`.
