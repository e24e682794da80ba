//! Members whose disks fill up, and store alarms.
