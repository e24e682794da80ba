//! Stores what a program writes to its collected files between two saves.
//!
//! A program often saves first, and then writes that step's metrics or best model. After resuming it would not write them again.

use std::time::Duration;

use tokio::time::Instant;

use super::attempt::Attempt;
use super::collected::MessageFiles;
use super::copies::{PAUSE_FACTOR, QUIET_PART};
use super::error::Error;

pub(super) struct Amender {
    interval: Duration,
    next_check: Instant,
    /// The version of the output at the last check, and since when the stored one is outdated.
    unstored: Option<(u64, Instant)>,
    /// The ID of the last amendment of rank 0 that this rank has followed.
    followed: String,
    /// Why the last amendment is not stored.
    pub obstacle: String,
}

impl Amender {
    pub fn new(interval: Duration) -> Amender {
        Amender {
            interval,
            next_check: Instant::now(),
            unstored: None,
            followed: String::new(),
            obstacle: String::new(),
        }
    }

    /// For a directory that equals its stored copy.
    pub async fn step(&mut self, attempt: &mut Attempt<'_>, messages: &MessageFiles) {
        let began = Instant::now();
        if began < self.next_check {
            return;
        }
        let has_worked = self.amend_if_due(attempt, messages).await;
        let pause = match has_worked {
            Ok(false) => (self.interval / QUIET_PART).max(began.elapsed() * PAUSE_FACTOR),
            // It may have waited for the servers.
            _ => self.interval.max(began.elapsed()),
        };
        self.next_check = Instant::now() + pause;
        if let Err(error) = has_worked {
            self.obstacle = format!("its latest collected files are not stored: {error}");
        }
    }

    /// For a directory that has changed. Its next copy has the output too.
    pub fn reset(&mut self) {
        self.unstored = None;
        self.obstacle.clear();
    }

    async fn amend_if_due(&mut self, attempt: &mut Attempt<'_>, messages: &MessageFiles) -> Result<bool, Error> {
        let output = attempt.output_version(messages).await?;
        if attempt.ledger.output == Some(output) {
            self.reset();
            return Ok(false);
        }
        let (before, since) = self.unstored.map_or((None, Instant::now()), |(before, since)| (Some(before), since));
        self.unstored = Some((output, since));
        if before != Some(output) && since.elapsed() < self.interval {
            return Ok(false);
        }
        // Only the rank that saves knows whether the gang has gone past its next save.
        let mut followed = String::new();
        if !attempt.ledger.has_saved {
            let current = attempt.chain(Some(0)).await?.into_iter().find(|link| !link.unmatched);
            match current.and_then(|link| link.amendment).filter(|amendment| amendment.id != self.followed) {
                Some(amendment) => followed = amendment.id,
                None => return Ok(true),
            }
        }
        attempt.amend(output, messages).await?;
        self.followed = followed;
        self.reset();
        Ok(true)
    }
}
