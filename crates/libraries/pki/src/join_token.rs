//! The text of a join token.
//!
//! ```text
//!   rm-agent-3f9c01ab.0d6e...(32 hex digits).9b71...(64 hex digits)
//!      `---- ID ----' `------ secret ------' `------- pin --------'
//! ```
//!
//! The pin is the SHA-256 hash of the API CA's public key. It stays on the joining machine, which sends only `ID.SECRET`.

use std::fmt;
use std::str::FromStr;

use serde::{Deserialize, Serialize};

const PREFIX: &str = "rm-";
const ID_BYTES: usize = 4;
const SECRET_BYTES: usize = 16;
const PIN_BYTES: usize = 32;

/// What a token may join.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Kind {
    Agent,
    Server,
}

impl Kind {
    pub fn as_str(self) -> &'static str {
        match self {
            Kind::Agent => "agent",
            Kind::Server => "server",
        }
    }

    pub fn parse(text: &str) -> Option<Kind> {
        [Kind::Agent, Kind::Server].into_iter().find(|kind| kind.as_str() == text)
    }

    /// The kind that a well-formed token ID names.
    pub fn of_id(id: &str) -> Option<Kind> {
        let (kind, digits) = id.split_once('-')?;
        Kind::parse(kind).filter(|_| decode::<ID_BYTES>(digits).is_some())
    }
}

impl fmt::Display for Kind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.as_str())
    }
}

/// A join token. `Debug` shows only its ID.
#[derive(Clone, PartialEq, Eq)]
pub struct Token {
    pub kind: Kind,
    pub id: String,
    secret: [u8; SECRET_BYTES],
    pub pin: [u8; PIN_BYTES],
}

/// Why a text is not a token. No message repeats any part of the text.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ParseError {
    #[error("it is empty")]
    Empty,
    #[error("it does not start with rm-agent- or rm-server-")]
    Prefix,
    #[error("it must have three parts separated by dots, but has {0}")]
    Parts(usize),
    #[error("its {part} must be {digits} hexadecimal digits")]
    Digits { part: &'static str, digits: usize },
}

impl Token {
    pub fn new(kind: Kind, id: [u8; ID_BYTES], secret: [u8; SECRET_BYTES], pin: [u8; PIN_BYTES]) -> Token {
        Token { kind, id: format!("{kind}-{}", hex::encode(id)), secret, pin }
    }

    /// The value of `--token`.
    pub fn to_text(&self) -> String {
        format!("{PREFIX}{}.{}", self.credential(), hex::encode(self.pin))
    }

    /// What a server is sent.
    pub fn credential(&self) -> String {
        format!("{}.{}", self.id, hex::encode(self.secret))
    }
}

impl FromStr for Token {
    type Err = ParseError;

    fn from_str(text: &str) -> Result<Token, ParseError> {
        let text = text.trim();
        if text.is_empty() {
            return Err(ParseError::Empty);
        }
        let (kind, rest) = text.strip_prefix(PREFIX).and_then(|rest| rest.split_once('-')).ok_or(ParseError::Prefix)?;
        let kind = Kind::parse(kind).ok_or(ParseError::Prefix)?;
        let parts: Vec<&str> = rest.split('.').collect();
        let [id, secret, pin] = parts[..] else { return Err(ParseError::Parts(parts.len())) };
        Ok(Token::new(kind, part("ID", id)?, part("secret", secret)?, part("CA pin", pin)?))
    }
}

impl fmt::Debug for Token {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Token({})", self.id)
    }
}

fn part<const N: usize>(part: &'static str, digits: &str) -> Result<[u8; N], ParseError> {
    decode(digits).ok_or(ParseError::Digits { part, digits: 2 * N })
}

fn decode<const N: usize>(digits: &str) -> Option<[u8; N]> {
    let mut bytes = [0; N];
    hex::decode_to_slice(digits, &mut bytes).ok().map(|()| bytes)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_token_survives_its_text_form() {
        let token = Token::new(Kind::Server, [1; 4], [2; 16], [3; 32]);
        assert_eq!(format!(" {}\r\n", token.to_text()).parse(), Ok(token.clone()));
        assert_eq!(Kind::of_id(&token.id), Some(Kind::Server));
        assert_eq!(format!("{token:?}"), "Token(server-01010101)");
        assert!(!token.credential().contains("0303"), "the pin is not sent");
    }

    #[test]
    fn a_damaged_token_says_which_part_is_wrong() {
        let text = Token::new(Kind::Agent, [1; 4], [2; 16], [3; 32]).to_text();
        let digits = |part, digits| ParseError::Digits { part, digits };
        for (damaged, error) in [
            ("\n".to_owned(), ParseError::Empty),
            (text.replace("agent", "user"), ParseError::Prefix),
            (text[..30].to_owned(), ParseError::Parts(2)),
            (text[..text.len() - 1].to_owned(), digits("CA pin", 64)),
            (text.replacen("02", "0é", 1), digits("secret", 32)),
            (text.replacen("01", "", 1), digits("ID", 8)),
        ] {
            assert_eq!(damaged.parse::<Token>(), Err(error), "{damaged}");
        }
    }
}
