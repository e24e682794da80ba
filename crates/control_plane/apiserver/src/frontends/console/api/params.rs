//! The query parameters of the console's endpoints.

use std::collections::HashMap;
use std::str::FromStr;

use api::field::quote;
use api::status::{self, StatusError};
use api::time::Instant;
use axum::extract::Query;
use http::Uri;
use serde::Serialize;

use super::contract::word;

const ROWS_DEFAULT: usize = 50;
const ROWS_MAX: usize = 200;
const TAIL_DEFAULT: u32 = 5_000;
const TAIL_MAX: u32 = 100_000;
const COLUMNS_MAX: u32 = api::pipeline::COLUMNS_MAX as u32;
/// The end of the year 9999, in milliseconds.
const TIME_MAX: u64 = 253_402_300_799_000;
const VALUE_BYTES_MAX: usize = 256;

/// A text parameter that is absent is empty.
#[derive(Clone, Debug)]
pub(super) struct Params {
    pub namespace: String,
    pub name: String,
    pub uid: String,
    pub cron: String,
    pub pod: String,
    pub container: String,
    pub result: String,
    pub indexes: String,
    pub view: String,
    pub sort: String,
    /// The columns of a plot.
    pub x: String,
    pub y: String,
    pub states: Vec<String>,
    /// The words of `q`, in lower case.
    pub words: Vec<String>,
    pub label: String,
    pub causes: Vec<String>,
    pub since: Option<Instant>,
    pub until: Option<Instant>,
    pub scheduled_since: Option<Instant>,
    pub scheduled_until: Option<Instant>,
    /// The first and the last day of a usage report.
    pub days: (String, String),
    pub group_by: Vec<String>,
    /// 0 means the default.
    pub columns: u32,
    pub from: usize,
    pub rows: usize,
    pub tail: u32,
    pub follow: bool,
    pub graph: bool,
    pub detail: bool,
    pub local: bool,
}

impl Params {
    /// # Errors
    /// 400, naming the parameter.
    pub fn parse(uri: &Uri) -> Result<Params, StatusError> {
        let Query(query) = Query::<HashMap<String, String>>::try_from_uri(uri)
            .map_err(|error| status::bad_request(error.body_text()))?;
        if let Some((name, _)) = query.iter().find(|(_, value)| value.len() > VALUE_BYTES_MAX) {
            let name = quote(api::meta::cut(name, 64));
            return Err(status::bad_request(format!("parameter {name} is longer than {VALUE_BYTES_MAX} bytes")));
        }
        let text = |name: &str| query.get(name).cloned().unwrap_or_default();
        let list = |name| text(name).split(',').map(str::trim).filter(|it| !it.is_empty()).map(str::to_owned).collect();
        let time = |name| {
            let millis = number(name, &text(name), TIME_MAX)?;
            Ok::<_, StatusError>(millis.and_then(|at| Instant::from_timestamp_millis(i64::try_from(at).ok()?)))
        };
        let params = Params {
            namespace: text("ns"),
            name: text("name"),
            uid: text("uid"),
            cron: text("cron"),
            pod: text("pod"),
            container: text("container"),
            result: text("result"),
            indexes: text("indexes"),
            view: text("view"),
            sort: text("sort"),
            x: text("x"),
            y: text("y"),
            states: list("state"),
            words: text("q").split_whitespace().map(str::to_lowercase).collect(),
            label: text("label"),
            causes: list("cause"),
            since: time("since")?,
            until: time("until")?,
            scheduled_since: time("scheduledSince")?,
            scheduled_until: time("scheduledUntil")?,
            days: (text("start"), text("end")),
            group_by: list("by"),
            columns: number("columns", &text("columns"), COLUMNS_MAX)?.unwrap_or(0),
            from: number("from", &text("from"), 1_000_000_000)?.unwrap_or(0),
            rows: number("rows", &text("rows"), ROWS_MAX)?.unwrap_or(ROWS_DEFAULT),
            tail: number("tail", &text("tail"), TAIL_MAX)?.unwrap_or(TAIL_DEFAULT),
            follow: flag("follow", &text("follow"))?.unwrap_or(true),
            graph: flag("graph", &text("graph"))?.unwrap_or(false),
            local: flag("local", &text("local"))?.unwrap_or(false),
            detail: flag("detail", &text("detail"))?.unwrap_or(false),
        };
        if !params.namespace.is_empty() && !api::names::dns_label(&params.namespace).is_empty() {
            return Err(invalid("ns", &params.namespace, "the name of a namespace"));
        }
        Ok(params)
    }

    /// Checks that the parameters identify one object.
    pub fn require_object(&self, is_namespaced: bool) -> Result<(), StatusError> {
        if is_namespaced && self.namespace.is_empty() {
            return Err(invalid("ns", "", "the name of a namespace"));
        }
        if !api::names::dns_subdomain(&self.name).is_empty() {
            return Err(invalid("name", &self.name, "the name of an object"));
        }
        Ok(())
    }

    /// Checks that `state` names only these.
    pub fn require_states(&self, known: &[impl Serialize]) -> Result<(), StatusError> {
        let known: Vec<String> = known.iter().map(word).collect();
        match self.states.iter().find(|state| !known.contains(state)) {
            Some(state) => Err(invalid("state", state, &format!("one of {}", known.join(", ")))),
            None => Ok(()),
        }
    }

    /// Whether `text`, which is in lower case, contains every word of `q`.
    pub fn matches(&self, text: &str) -> bool {
        self.words.iter().all(|word| text.contains(word.as_str()))
    }
}

pub(super) fn invalid(name: &str, value: &str, expected: &str) -> StatusError {
    status::bad_request(format!("invalid {name} {}: expected {expected}", quote(value)))
}

fn flag(name: &str, text: &str) -> Result<Option<bool>, StatusError> {
    match text {
        "" => Ok(None),
        "true" | "1" => Ok(Some(true)),
        "false" | "0" => Ok(Some(false)),
        _ => Err(invalid(name, text, "true or false")),
    }
}

fn number<T>(name: &str, text: &str, max: T) -> Result<Option<T>, StatusError>
where
    T: FromStr + PartialOrd + std::fmt::Display,
{
    if text.is_empty() {
        return Ok(None);
    }
    let number = text.parse::<T>().ok().filter(|number| *number <= max);
    number.map(Some).ok_or_else(|| invalid(name, text, &format!("a number from 0 to {max}")))
}

#[cfg(test)]
pub(super) fn of(query: &str) -> Result<Params, StatusError> {
    Params::parse(&format!("/?{query}").parse().expect("a valid URI"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn empty_values_are_defaults() {
        let params = of("ns=&state=&q=&from=&rows=&follow=").unwrap();
        assert_eq!((params.from, params.rows, params.follow), (0, ROWS_DEFAULT, true));
        assert!(params.states.is_empty() && params.matches("anything"));
    }

    #[test]
    fn every_word_must_occur() {
        let params = of("q=Night+exit%201").unwrap();
        assert!(params.matches("a/nightly exit 1") && !params.matches("a/nightly"));
    }

    #[test]
    fn errors_name_the_parameter() {
        let long = format!("q={}", "x".repeat(257));
        for (query, expected) in [
            ("rows=201", "invalid rows \"201\": expected a number from 0 to 200"),
            ("from=-1", "invalid from"),
            ("since=yesterday", "invalid since"),
            ("ns=a/b", "invalid ns"),
            ("follow=maybe", "invalid follow"),
            (&long, "parameter \"q\" is longer"),
        ] {
            let error = of(query).unwrap_err();
            assert!(error.code() == 400 && error.message().starts_with(expected), "{query}: {error}");
        }
    }
}
