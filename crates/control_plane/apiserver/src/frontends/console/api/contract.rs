//! Declares the types that the page receives. `typescript.rs` generates its `types.ts` from them and their comments.

use serde::Serialize;

/// Milliseconds since the epoch.
pub(super) type Time = i64;

/// Declares structs whose `None` fields are absent, because `live::line` leaves them out.
macro_rules! responses {
    ($($item:item)*) => {$(
        #[derive(serde::Serialize)]
        #[cfg_attr(test, derive(ts_rs::TS), ts(optional_fields))]
        #[serde(rename_all = "camelCase")]
        $item
    )*};
}

/// Declares an enum whose values are words in lower case.
macro_rules! words {
    ($item:item) => {
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, serde::Serialize)]
        #[cfg_attr(test, derive(ts_rs::TS))]
        #[serde(rename_all = "lowercase")]
        $item
    };
}

pub(super) use {responses, words};

/// How a value of such an enum is written in responses and parameters.
pub(super) fn word(value: impl Serialize) -> String {
    serde_json::to_value(value).ok().and_then(|value| Some(value.as_str()?.to_owned())).expect("a unit variant")
}
