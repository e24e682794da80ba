//! Builds a Job from the flags that `job run` and `cron create` share.
