//! Flags that set defaults for new Pods.

use std::time::Duration;

use api::silence::Stay;
use clap::Args;

/// Ten years. Longer is `forever`.
const TOLERATION_MAX: Duration = Duration::from_secs(87_600 * 3600);

/// Shared by `dev`, `server` and `apiserver`.
#[derive(Clone, Copy, Debug, Args)]
pub struct PodDefaults {
    /// How long a new Pod keeps running while its node cannot reach the control plane, such as 30m, 12h or `forever`. A
    /// bare number is seconds; nodes wait at least 20 seconds. A Pod's own toleration of node.kubernetes.io/unreachable overrides it.
    /// Without this flag it is 300s, or 60s in a gang with a checkpoint
    #[arg(long, value_name = "DURATION", env = "RAFTSMAN_DEFAULT_UNREACHABLE_TOLERATION", value_parser = toleration)]
    pub default_unreachable_toleration: Option<Stay>,
    /// Claims of an unknown storage class get a local volume. Only `dev` sets it.
    #[arg(skip)]
    pub fallback_storage_class: bool,
}

fn toleration(text: &str) -> Result<Stay, String> {
    if text == "forever" {
        return Ok(Stay::ForEver);
    }
    let duration = pacing::duration::parse(text).ok();
    let valid = |duration: &Duration| {
        duration.subsec_nanos() == 0 && (Duration::from_secs(1)..=TOLERATION_MAX).contains(duration)
    };
    let expected = "expected `forever`, or whole seconds from 1s to 87600h, such as 300s, 30m or 12h";
    duration.filter(valid).map(Stay::For).ok_or_else(|| expected.to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_toleration_is_a_duration_or_seconds_or_forever() {
        for (text, seconds) in [("90", 90), ("7d", 604_800), ("1h30m", 5400), ("87600h", 315_360_000)] {
            assert_eq!(toleration(text), Ok(Stay::For(Duration::from_secs(seconds))));
        }
        assert_eq!(toleration("forever"), Ok(Stay::ForEver));
        for text in ["", "0", "-5", "1500ms", "1w", "87601h", "never", "99999999999999999999"] {
            assert!(toleration(text).is_err(), "{text}");
        }
    }
}
