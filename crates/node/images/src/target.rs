//! What a user names to remove an image.

use std::fmt;

use crate::name::Name;

/// `image list` shows this many digits of an ID.
const DIGITS_MIN: usize = 12;

#[derive(Clone, Debug, PartialEq)]
pub enum Target {
    Name(Name),
    /// The first digits of an image's ID, which is all that an image without a name has.
    Id(String),
}

impl Target {
    pub fn parse(text: &str) -> Result<Target, String> {
        let digits = text.strip_prefix("sha256:").unwrap_or(text);
        let is_hex = digits.bytes().all(|byte| matches!(byte, b'0'..=b'9' | b'a'..=b'f'));
        if is_hex && (DIGITS_MIN..=64).contains(&digits.len()) {
            return Ok(Target::Id(digits.to_owned()));
        }
        Name::parse(text).map(Target::Name)
    }

    /// Whether it means the image with this ID and these names.
    pub fn matches(&self, id: &str, names: &[impl AsRef<str>]) -> bool {
        match self {
            Target::Name(name) => {
                let name = name.to_string();
                names.iter().any(|known| known.as_ref() == name)
            }
            Target::Id(digits) => id.trim_start_matches("sha256:").starts_with(digits.as_str()),
        }
    }
}

impl fmt::Display for Target {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Target::Name(name) => write!(f, "{name}"),
            Target::Id(digits) => f.write_str(digits),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_image_is_meant_by_a_name_or_by_at_least_twelve_digits() {
        let id = format!("sha256:{}", "ab".repeat(32));
        let means = |text: &str| Target::parse(text).unwrap().matches(&id, &["docker.io/library/abab:latest"]);
        assert!(means(&id) && means("abababababab") && means("abab"));
        assert!(!means("ababababab") && !means("bababababababa") && !means("abab:1"));
    }
}
