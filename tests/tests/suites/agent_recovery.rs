//! Agents after a restore, an outage, a full disk, or the start of a second agent.
