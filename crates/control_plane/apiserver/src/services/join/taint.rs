//! Taints in kubectl's notation: `KEY[=VALUE]:EFFECT`.

use api::names;
use proto::core_v1::Taint;

const EFFECTS: [&str; 3] = ["NoSchedule", "PreferNoSchedule", "NoExecute"];

#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    #[error("expected KEY[=VALUE]:EFFECT, where EFFECT is NoSchedule, PreferNoSchedule or NoExecute")]
    Syntax,
    #[error("{0}")]
    Name(String),
}

pub fn parse(text: &str) -> Result<Taint, Error> {
    let (pair, effect) = text.rsplit_once(':').filter(|(_, effect)| EFFECTS.contains(effect)).ok_or(Error::Syntax)?;
    let (key, value) = pair.split_once('=').unwrap_or((pair, ""));
    match names::label_key(key).into_iter().chain(names::label_value(value)).next() {
        Some(problem) => Err(Error::Name(problem)),
        None => Ok(Taint { key: key.to_owned(), value: value.to_owned(), effect: effect.to_owned(), time_added: None }),
    }
}

/// Whether a Node can have only one of the two.
pub fn collide(one: &Taint, other: &Taint) -> bool {
    one.key == other.key && one.effect == other.effect
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_the_forms_of_kubectl() {
        let parts = |text| parse(text).map(|taint| [taint.key, taint.value, taint.effect].join(" "));
        assert_eq!(parts("example.com/gpu=a100:NoSchedule").unwrap(), "example.com/gpu a100 NoSchedule");
        assert_eq!(parts("spot:NoExecute").unwrap(), "spot  NoExecute");
        for text in ["", "gpu", "gpu=a", "gpu:noschedule", "gpu:NoSchedule-"] {
            assert_eq!(parts(text), Err(Error::Syntax), "{text}");
        }
        for text in [":NoSchedule", "a b:NoSchedule", "a=b=c:NoSchedule"] {
            assert!(matches!(parts(text), Err(Error::Name(_))), "{text}");
        }
    }
}
