//! The scalars, and the messages whose JSON is not an object.

use super::check::Check;
use super::cursor::Cursor;
use super::decode::{Reader, Value, refuse};
use super::document::Document;
use super::encode;
use crate::intstr::IntOrString;
use crate::meta_v1::{FieldsV1, MicroTime, Time};
use crate::quantity::{self, Format};
use crate::resource::Quantity;
use crate::runtime::RawExtension;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use chrono::{DateTime, SecondsFormat, Utc};
use serde::Deserialize;
use serde::de::{Deserializer, Error, Visitor};
use serde_json::value::RawValue;
use std::ops::RangeInclusive;

/// The years 0000 to 9999, which is all that RFC 3339 can express.
const SECONDS: RangeInclusive<i64> = -62_167_219_200..=253_402_300_799;
/// This excludes leap seconds, which Kubernetes' clients cannot parse.
const NANOS: RangeInclusive<i32> = 0..=999_999_999;
/// Nesting of free-form JSON. The object around it must still fit the 128 levels that patches can handle.
const RAW_DEPTH: usize = 100;

impl Value for String {
    const EXPECTED: &'static str = "a string";

    fn encode(&self, out: &mut Vec<u8>) {
        encode::text(self, out);
    }
    fn decode<'de, D: Deserializer<'de>>(d: D, at: &mut Cursor) -> Result<Option<Self>, D::Error> {
        d.deserialize_any(Reader::<String>::new(at))
    }
}
impl<'de> Visitor<'de> for Reader<'_, String> {
    type Value = Option<String>;
    refuse!(boolean number array object);
    fn visit_str<E: Error>(self, text: &str) -> Result<Self::Value, E> {
        Ok(Some(text.to_owned()))
    }
}

impl Value for bool {
    const EXPECTED: &'static str = "true or false";

    fn encode(&self, out: &mut Vec<u8>) {
        out.extend_from_slice(if *self { b"true" } else { b"false" });
    }
    fn decode<'de, D: Deserializer<'de>>(d: D, at: &mut Cursor) -> Result<Option<Self>, D::Error> {
        d.deserialize_any(Reader::<bool>::new(at))
    }
}
impl<'de> Visitor<'de> for Reader<'_, bool> {
    type Value = Option<bool>;
    refuse!(text number array object);
    fn visit_bool<E: Error>(self, value: bool) -> Result<Self::Value, E> {
        Ok(Some(value))
    }
}

macro_rules! integer {
    ($t:ty, $expected:literal) => {
        impl Value for $t {
            const EXPECTED: &'static str = $expected;

            fn encode(&self, out: &mut Vec<u8>) {
                serde_json::to_writer(out, self).expect("a Vec takes every byte");
            }
            fn decode<'de, D: Deserializer<'de>>(d: D, at: &mut Cursor) -> Result<Option<Self>, D::Error> {
                d.deserialize_any(Reader::<$t>::new(at))
            }
        }
        impl<'de> Visitor<'de> for Reader<'_, $t> {
            type Value = Option<$t>;
            refuse!(text boolean array object);
            fn visit_u64<E: Error>(self, value: u64) -> Result<Self::Value, E> {
                let fits = <$t>::try_from(value).ok();
                fits.map(Some).ok_or_else(|| self.mismatch("a larger number"))
            }
            fn visit_i64<E: Error>(self, value: i64) -> Result<Self::Value, E> {
                let fits = <$t>::try_from(value).ok();
                fits.map(Some).ok_or_else(|| self.mismatch("a smaller number"))
            }
            fn visit_f64<E: Error>(self, _: f64) -> Result<Self::Value, E> {
                Err(self.mismatch("a fraction"))
            }
        }
    };
}
integer!(i32, "a 32-bit integer");
integer!(i64, "a 64-bit integer");

/// Bytes are base64 text.
impl Value for Vec<u8> {
    const EXPECTED: &'static str = "a string";

    fn encode(&self, out: &mut Vec<u8>) {
        encode::text(&STANDARD.encode(self), out);
    }
    fn decode<'de, D: Deserializer<'de>>(d: D, at: &mut Cursor) -> Result<Option<Self>, D::Error> {
        d.deserialize_any(Reader::<Vec<u8>>::new(at))
    }
}
impl<'de> Visitor<'de> for Reader<'_, Vec<u8>> {
    type Value = Option<Vec<u8>>;
    refuse!(boolean number array object);
    fn visit_str<E: Error>(self, text: &str) -> Result<Self::Value, E> {
        // Long values are written in lines.
        let compact: String = text.chars().filter(|c| !matches!(c, '\r' | '\n')).collect();
        STANDARD.decode(&compact).map(Some).map_err(|_| self.fail("must be base64"))
    }
}

fn at(seconds: Option<i64>, nanos: Option<i32>) -> Option<DateTime<Utc>> {
    DateTime::from_timestamp(seconds?, u32::try_from(nanos.unwrap_or(0)).unwrap_or(0))
}

/// Reads RFC 3339; `micros`: with six digits after the second, neither more nor less.
fn instant(text: &str, micros: bool) -> Option<DateTime<Utc>> {
    let given = text.split_once('.').map_or(0, |(_, rest)| rest.bytes().take_while(u8::is_ascii_digit).count());
    // Kubernetes takes neither `t` and `z` nor a blank.
    let strict = !text.bytes().any(|c| c.is_ascii_lowercase() || c == b' ');
    let parsed = DateTime::parse_from_rfc3339(text).ok().filter(|_| strict && (!micros || given == 6));
    let nanos = |at: &DateTime<Utc>| i32::try_from(at.timestamp_subsec_nanos()).unwrap_or(i32::MAX);
    parsed.map(|at| at.with_timezone(&Utc)).filter(|at| SECONDS.contains(&at.timestamp()) && NANOS.contains(&nanos(at)))
}

/// A time, to the second or to the microsecond.
macro_rules! instant_value {
    ($t:ty, micros: $micros:literal, $example:literal) => {
        impl Value for $t {
            const EXPECTED: &'static str = "a string";

            fn encode(&self, out: &mut Vec<u8>) {
                let format = if $micros { SecondsFormat::Micros } else { SecondsFormat::Secs };
                match self.to_instant() {
                    Some(at) => encode::text(&at.to_rfc3339_opts(format, true), out),
                    None => out.extend_from_slice(b"null"),
                }
            }
            fn decode<'de, D: Deserializer<'de>>(d: D, at: &mut Cursor) -> Result<Option<Self>, D::Error> {
                d.deserialize_any(Reader::<$t>::new(at))
            }
            fn check(&mut self, check: &mut Check) -> bool {
                let (seconds, nanos) = (self.seconds.unwrap_or(0), self.nanos.unwrap_or(0));
                if !SECONDS.contains(&seconds) || !NANOS.contains(&nanos) {
                    let value = format!("seconds {seconds}, nanos {nanos}");
                    check.report(&value, concat!("must be a time such as ", $example));
                    self.seconds = self.seconds.map(|seconds| seconds.clamp(*SECONDS.start(), *SECONDS.end()));
                    self.nanos = Some(0);
                }
                true
            }
            fn is_unset(&self) -> bool {
                self.seconds.is_none()
            }
            fn is_no_value(&self) -> bool {
                self.seconds.is_none()
            }
        }
        impl<'de> Visitor<'de> for Reader<'_, $t> {
            type Value = Option<$t>;
            refuse!(boolean number array object);
            fn visit_str<E: Error>(self, text: &str) -> Result<Self::Value, E> {
                let read = instant(text, $micros).map(<$t>::from_instant);
                read.map(Some).ok_or_else(|| self.fail(concat!("must be a time such as ", $example)))
            }
        }
        impl $t {
            /// The instant, with this type's precision.
            pub fn from_instant(at: DateTime<Utc>) -> Self {
                let nanos = if $micros { at.timestamp_subsec_micros() as i32 * 1000 } else { 0 };
                Self { seconds: Some(at.timestamp()), nanos: Some(nanos) }
            }
            /// None for "no time".
            pub fn to_instant(&self) -> Option<DateTime<Utc>> {
                at(self.seconds, self.nanos)
            }
        }
    };
}
instant_value!(Time, micros: false, "2006-01-02T15:04:05Z");
instant_value!(MicroTime, micros: true, "2006-01-02T15:04:05.000000Z");

impl Value for IntOrString {
    const EXPECTED: &'static str = "a string or a 32-bit integer";

    fn encode(&self, out: &mut Vec<u8>) {
        match self.r#type {
            0 => self.int_val.encode(out),
            _ => self.str_val.encode(out),
        }
    }
    fn decode<'de, D: Deserializer<'de>>(d: D, at: &mut Cursor) -> Result<Option<Self>, D::Error> {
        d.deserialize_any(Reader::<IntOrString>::new(at))
    }
    fn check(&mut self, check: &mut Check) -> bool {
        match self.r#type {
            0 if self.int_val == 0 && !self.str_val.is_empty() => {
                check.report(&self.str_val, "strVal requires type 1");
                self.str_val.clear();
            }
            0 => self.str_val.clear(),
            1 => self.int_val = 0,
            other => {
                check.report(&format!("type {other}"), "type must be 0 for intVal or 1 for strVal");
                (self.r#type, self.int_val) = (1, 0);
            }
        }
        true
    }
    fn is_unset(&self) -> bool {
        *self == Self::default()
    }
}
impl<'de> Visitor<'de> for Reader<'_, IntOrString> {
    type Value = Option<IntOrString>;
    refuse!(boolean array object);
    fn visit_str<E: Error>(self, text: &str) -> Result<Self::Value, E> {
        Ok(Some(IntOrString { r#type: 1, int_val: 0, str_val: text.to_owned() }))
    }
    fn visit_i64<E: Error>(self, value: i64) -> Result<Self::Value, E> {
        match i32::try_from(value) {
            Ok(int_val) => Ok(Some(IntOrString { r#type: 0, int_val, str_val: String::new() })),
            Err(_) => Err(self.mismatch("a number out of range")),
        }
    }
    fn visit_u64<E: Error>(self, value: u64) -> Result<Self::Value, E> {
        self.visit_i64(i64::try_from(value).unwrap_or(i64::MAX))
    }
    fn visit_f64<E: Error>(self, _: f64) -> Result<Self::Value, E> {
        Err(self.mismatch("a fraction"))
    }
}

impl Value for Quantity {
    const EXPECTED: &'static str = "a string or a number";

    fn encode(&self, out: &mut Vec<u8>) {
        encode::text(if self.string.is_empty() { "0" } else { &self.string }, out);
    }
    fn decode<'de, D: Deserializer<'de>>(d: D, at: &mut Cursor) -> Result<Option<Self>, D::Error> {
        d.deserialize_any(Reader::<Quantity>::new(at))
    }
    fn check(&mut self, check: &mut Check) -> bool {
        // What JSON's null decodes to. It counts as zero.
        if self.string.is_empty() {
            return true;
        }
        let text = self.string.trim();
        match quantity::parse(text) {
            // Kubernetes' clients reject surrounding spaces, and do not cap exponents.
            Ok((value, format)) if check.canonical || format == Format::DecimalExponent || text != self.string => {
                check.replace(&mut self.string, quantity::format(value, format));
                true
            }
            Ok(_) => true,
            Err(error) => {
                check.report(&self.string, &error.to_string());
                false
            }
        }
    }
    fn is_unset(&self) -> bool {
        self.string.is_empty()
    }
}
impl<'de> Visitor<'de> for Reader<'_, Quantity> {
    type Value = Option<Quantity>;
    refuse!(boolean array object);
    fn visit_str<E: Error>(self, text: &str) -> Result<Self::Value, E> {
        match quantity::canonical(text.trim()) {
            Ok(string) => Ok(Some(Quantity { string })),
            Err(error) => Err(self.fail(&error.to_string())),
        }
    }
    fn visit_i64<E: Error>(self, value: i64) -> Result<Self::Value, E> {
        self.visit_str(&value.to_string())
    }
    fn visit_u64<E: Error>(self, value: u64) -> Result<Self::Value, E> {
        self.visit_str(&value.to_string())
    }
    fn visit_f64<E: Error>(self, value: f64) -> Result<Self::Value, E> {
        self.visit_str(&value.to_string())
    }
}

/// What is wrong with free-form JSON, which is copied into responses as it is.
fn raw_problem(raw: &[u8]) -> Option<String> {
    fn depth(value: &serde_json::Value) -> usize {
        match value {
            serde_json::Value::Array(items) => 1 + items.iter().map(depth).max().unwrap_or(0),
            serde_json::Value::Object(fields) => 1 + fields.values().map(depth).max().unwrap_or(0),
            _ => 0,
        }
    }
    let valid = serde_json::from_slice(raw).is_ok_and(|Document(value)| depth(&value) <= RAW_DEPTH);
    (!valid).then(|| format!("must be valid JSON with at most {RAW_DEPTH} levels"))
}

/// Valid JSON without line breaks, because a watch sends one object per line.
fn on_one_line(json: &[u8]) -> Vec<u8> {
    json.trim_ascii().iter().copied().filter(|byte| !matches!(byte, b'\n' | b'\r')).collect()
}

/// Free-form JSON, kept as the bytes that came.
macro_rules! raw_value {
    ($t:ty) => {
        impl Value for $t {
            const EXPECTED: &'static str = "JSON";

            fn encode(&self, out: &mut Vec<u8>) {
                out.extend_from_slice(if self.raw.is_empty() { b"null" } else { &self.raw });
            }
            fn decode<'de, D: Deserializer<'de>>(d: D, at: &mut Cursor) -> Result<Option<Self>, D::Error> {
                let raw = Box::<RawValue>::deserialize(d)?;
                if let Some(problem) = raw_problem(raw.get().as_bytes()) {
                    return Err(Reader::<$t>::new(at).fail(&problem));
                }
                Ok((raw.get() != "null").then(|| Self { raw: on_one_line(raw.get().as_bytes()) }))
            }
            fn check(&mut self, check: &mut Check) -> bool {
                if self.raw.is_empty() {
                    return true;
                }
                if let Some(problem) = raw_problem(&self.raw) {
                    check.report(&String::from_utf8_lossy(&self.raw), &problem);
                    return false;
                }
                let line = on_one_line(&self.raw);
                check.replace(&mut self.raw, line);
                true
            }
            fn is_unset(&self) -> bool {
                self.raw.is_empty()
            }
        }
    };
}
raw_value!(RawExtension);
raw_value!(FieldsV1);
