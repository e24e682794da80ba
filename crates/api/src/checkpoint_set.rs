//! The ranks of a gang store copies of their checkpoints as a set, which counts only when it is whole.
//!
//! ```text
//!  each rank:       offers a new copy in its status, or says that it saves nothing
//!  Job controller:  when all have, annotates them with a new set's ID
//!  each rank:       confirms that its directory has not changed since, stores its part, and answers
//! ```
//!
//! Every offer precedes the request and every confirmation follows it, so the parts were all current at one instant.

use std::fmt;
use std::str::FromStr;

use proto::core_v1::PodCheckpointCopy;
use proto::meta_v1::ObjectMeta;

/// The Pod annotation with a [`Request`].
pub const ANNOTATION: &str = "raftsman.io/checkpoint-set";

/// What a rank can add to the next set.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Offer {
    /// It has never saved anything.
    Idle,
    /// A new copy that still equals its directory.
    Settled,
    /// Any other new copy. It can match only idle ranks.
    Unsettled,
}

impl Offer {
    /// Its name in a Pod's status.
    pub fn word(self) -> &'static str {
        match self {
            Offer::Idle => "Idle",
            Offer::Settled => "Settled",
            Offer::Unsettled => "Unsettled",
        }
    }

    /// `None`: the rank has nothing new.
    pub fn of(copy: &PodCheckpointCopy) -> Option<Offer> {
        [Offer::Idle, Offer::Settled, Offer::Unsettled].into_iter().find(|offer| offer.word() == copy.offer)
    }
}

/// Asks a rank to store its part of a set.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Request {
    /// The ID of the set.
    pub set: i64,
    /// The offered copy that must still be current. `None` for the only rank that saves, because any copy of it will do.
    pub copy: Option<i32>,
}

impl Request {
    /// The latest request to a Pod.
    pub fn of(meta: &ObjectMeta) -> Option<Request> {
        meta.annotations.get(ANNOTATION)?.parse().ok()
    }
}

impl fmt::Display for Request {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.copy {
            Some(copy) => write!(formatter, "{}/{copy}", self.set),
            None => write!(formatter, "{}", self.set),
        }
    }
}

impl FromStr for Request {
    type Err = std::num::ParseIntError;

    fn from_str(text: &str) -> Result<Request, Self::Err> {
        match text.split_once('/') {
            Some((set, copy)) => Ok(Request { set: set.parse()?, copy: Some(copy.parse()?) }),
            None => Ok(Request { set: text.parse()?, copy: None }),
        }
    }
}

/// The offer of a rank that has answered its latest request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Ready {
    /// What it offers.
    pub offer: Offer,
    /// The number of its copy, or 0 if it is idle.
    pub copy: i32,
}

impl Ready {
    /// `None` if the rank has nothing new, or is still busy with a set.
    pub fn of(meta: &ObjectMeta, copy: &PodCheckpointCopy) -> Option<Ready> {
        let has_answered = Request::of(meta).is_none_or(|request| request.set == copy.answered_set);
        Offer::of(copy).filter(|_| has_answered).map(|offer| Ready { offer, copy: copy.offered_copy })
    }
}

/// The request for each of a gang's ranks, if their offers form a set.
pub fn requests(ranks: &[Ready], set: i64) -> Option<Vec<Request>> {
    let savers = ranks.iter().filter(|rank| rank.offer != Offer::Idle).count();
    if savers == 0 || (savers > 1 && ranks.iter().any(|rank| rank.offer == Offer::Unsettled)) {
        return None;
    }
    let request = |rank: &Ready| Request { set, copy: (savers > 1 || rank.offer == Offer::Idle).then_some(rank.copy) };
    Some(ranks.iter().map(request).collect())
}

#[cfg(test)]
mod tests {
    use super::Offer::*;
    use super::*;

    #[test]
    fn copies_of_several_ranks_must_be_settled_and_confirmed() {
        for (offers, expected) in [
            ([Idle, Idle], ""),
            ([Unsettled, Idle], "7 7/0"),
            ([Idle, Settled], "7/0 7"),
            ([Settled, Settled], "7/3 7/3"),
            ([Settled, Unsettled], ""),
        ] {
            let ranks = offers.map(|offer| Ready { offer, copy: if offer == Idle { 0 } else { 3 } });
            let requests = requests(&ranks, 7).unwrap_or_default();
            let texts: Vec<String> = requests.iter().map(Request::to_string).collect();
            assert_eq!(texts.join(" "), expected);
            assert!(texts.iter().zip(requests).all(|(text, request)| text.parse() == Ok(request)));
        }
    }

    #[test]
    fn a_rank_is_not_ready_until_it_has_answered() {
        let meta = ObjectMeta { annotations: [(ANNOTATION.to_owned(), "7/0".to_owned())].into(), ..Default::default() };
        let status = |answered_set| PodCheckpointCopy { offer: "Idle".into(), answered_set, ..Default::default() };
        assert_eq!([6, 7].map(|set| Ready::of(&meta, &status(set)).is_some()), [false, true]);
    }
}
