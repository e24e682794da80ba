//! Resolves YAML scalars as kubectl does: YAML 1.1, except that timestamps and base 60 numbers stay strings.

use base64::Engine;
use serde_json::Value;

use crate::error::Problem;

const CORE_TAGS: &str = "tag:yaml.org,2002:";

/// Whether unquoted scalars become numbers and booleans.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Scalars {
    Typed,
    Untyped,
}

/// A resolved scalar.
#[derive(Debug)]
pub enum Scalar {
    Value(Value),
    /// Separate from `Value` because it may be infinite, and because it has its own spelling as a key.
    Float(f64),
    /// An unquoted `<<`.
    Merge,
}

/// Resolves `text`. `plain` means that it has neither quotes nor a block indicator.
pub fn resolve(text: String, plain: bool, tag: Option<&str>, scalars: Scalars) -> Result<Scalar, Problem> {
    let Some(tag) = tag else {
        return Ok(match plain.then(|| implicit(&text)).flatten() {
            Some(scalar @ (Scalar::Merge | Scalar::Value(Value::Null))) => scalar,
            Some(scalar) if scalars == Scalars::Typed => scalar,
            _ => Scalar::Value(text.into()),
        });
    };
    let name = tag.strip_prefix(CORE_TAGS).unwrap_or_default();
    let invalid = || Problem::Tag(name.to_owned());
    match (name, implicit(&text)) {
        ("null", Some(scalar @ Scalar::Value(Value::Null)))
        | ("bool", Some(scalar @ Scalar::Value(Value::Bool(_))))
        | ("int", Some(scalar @ Scalar::Value(Value::Number(_))))
        | ("float", Some(scalar @ (Scalar::Float(_) | Scalar::Value(Value::Number(_)))))
        | ("merge", Some(scalar @ Scalar::Merge)) => Ok(scalar),
        ("null" | "bool" | "int" | "float", _) => Err(invalid()),
        ("binary", _) => {
            let encoded: String = text.split_ascii_whitespace().collect();
            let bytes = base64::engine::general_purpose::STANDARD.decode(encoded).map_err(|_| invalid())?;
            let decoded = String::from_utf8(bytes).map_err(|_| Problem::Tag("binary of UTF-8 text".to_owned()))?;
            Ok(Scalar::Value(decoded.into()))
        }
        _ => Ok(Scalar::Value(text.into())),
    }
}

/// The value of an unquoted scalar, or `None` if it is a string.
fn implicit(text: &str) -> Option<Scalar> {
    Some(match text {
        "" | "~" | "null" | "Null" | "NULL" => Scalar::Value(Value::Null),
        "y" | "Y" | "yes" | "Yes" | "YES" | "true" | "True" | "TRUE" | "on" | "On" | "ON" => Scalar::Value(true.into()),
        "n" | "N" | "no" | "No" | "NO" | "false" | "False" | "FALSE" | "off" | "Off" | "OFF" => {
            Scalar::Value(false.into())
        }
        ".nan" | ".NaN" | ".NAN" => Scalar::Float(f64::NAN),
        ".inf" | ".Inf" | ".INF" | "+.inf" | "+.Inf" | "+.INF" => Scalar::Float(f64::INFINITY),
        "-.inf" | "-.Inf" | "-.INF" => Scalar::Float(f64::NEG_INFINITY),
        "<<" => Scalar::Merge,
        _ if text.starts_with('.') && separates_digits(text) => Scalar::Float(float(&text.replace('_', ""))?),
        _ if text.starts_with(|first: char| first.is_ascii_digit() || first == '+' || first == '-') => {
            let digits = text.replace('_', "");
            integer(&digits).map(Scalar::Value).or_else(|| float(&digits).map(Scalar::Float))?
        }
        _ => return None,
    })
}

/// Whether every underscore stands between two digits.
fn separates_digits(text: &str) -> bool {
    let digit = |character: char| character.is_ascii_digit();
    text.match_indices('_').all(|(at, _)| text[..at].ends_with(digit) && text[at + 1..].starts_with(digit))
}

fn integer(text: &str) -> Option<Value> {
    let unsigned = text.strip_prefix(['+', '-']).unwrap_or(text);
    let (radix, digits) = match unsigned.as_bytes() {
        [b'0', b'x' | b'X', ..] => (16, &unsigned[2..]),
        [b'0', b'o' | b'O', ..] => (8, &unsigned[2..]),
        [b'0', b'b' | b'B', ..] => (2, &unsigned[2..]),
        [b'0', _, ..] => (8, &unsigned[1..]),
        _ => (10, unsigned),
    };
    let magnitude = u64::from_str_radix(digits, radix).ok().filter(|_| !digits.starts_with('+'))?;
    if text.starts_with('-') { 0_i64.checked_sub_unsigned(magnitude).map(Value::from) } else { Some(magnitude.into()) }
}

/// A finite decimal number. `1e400` and `-inf` are strings.
fn float(text: &str) -> Option<f64> {
    text.parse().ok().filter(|value: &f64| value.is_finite())
}

/// The JSON value of a finite float. A whole number becomes an integer, so `completions: 1e3` is valid.
pub fn number(value: f64) -> Value {
    // The shortest decimal form is what kubectl sends.
    value.to_string().parse::<i64>().map_or_else(|_| value.into(), Value::from)
}

/// The key that kubectl makes of a float: single precision, with an exponent outside 0.0001 to 999999.
pub fn float_key(value: f64) -> String {
    let value = value as f32;
    let scientific = format!("{value:e}");
    match scientific.split_once('e').and_then(|(digits, exponent)| Some((digits, exponent.parse::<i32>().ok()?))) {
        Some((_, -4..6)) => value.to_string(),
        Some((digits, exponent)) => format!("{digits}e{exponent:+03}"),
        None => scientific.to_lowercase().replace("inf", ".inf").replace("nan", ".nan"),
    }
}
