use super::{Json, Object};
use crate::error::Error;
use crate::limits::{JSON_DEPTH_MAX, METADATA_BYTES_MAX, REQUEST_BYTES_MAX};
use serde::de::{self, Deserialize, DeserializeSeed, Deserializer, MapAccess, SeqAccess, Visitor};
use serde_json::value::RawValue;
use std::collections::HashSet;
use std::fmt;

impl Json {
    /// Fails if the text is not JSON, is longer than [`METADATA_BYTES_MAX`] or deeper than
    /// [`JSON_DEPTH_MAX`], or has an object with a duplicate key.
    pub fn parse(text: &[u8]) -> Result<Self, Error> {
        check_size(text, METADATA_BYTES_MAX)?;
        let text = std::str::from_utf8(text).map_err(invalid)?;
        let mut parser = serde_json::Deserializer::from_str(text);
        let value = Builder { rest: text, depth: 0 }.deserialize(&mut parser).map_err(invalid)?;
        parser.end().map_err(invalid)?;
        Ok(value)
    }

    /// Reads the body of a request, which is an object.
    pub(crate) fn parse_request(body: &[u8]) -> Result<Object, Error> {
        check_size(body, REQUEST_BYTES_MAX)?;
        Self::parse_object(body)
    }

    pub(crate) fn parse_object(text: &[u8]) -> Result<Object, Error> {
        match Self::parse(text)? {
            Self::Object(object) => Ok(object),
            _ => Err(invalid("expected an object")),
        }
    }
}

fn invalid(reason: impl fmt::Display) -> Error {
    Error::Json { reason: reason.to_string() }
}

fn check_size(text: &[u8], max: usize) -> Result<(), Error> {
    if text.len() > max {
        return Err(invalid(format_args!("too long: the limit is {max} bytes")));
    }
    Ok(())
}

/// Builds a [`Json`] from what `serde_json` parses.
///
/// A number keeps its text only if it is requested as a [`RawValue`], before its type is known. Requesting every value
/// that way would scan the text once for each level of nesting, so the builder looks ahead at each value's first byte.
struct Builder<'a> {
    /// The text after the last scalar, key or opening bracket.
    rest: &'a str,
    depth: usize,
}

impl<'de> DeserializeSeed<'de> for &mut Builder<'de> {
    type Value = Json;

    fn deserialize<D: Deserializer<'de>>(self, parser: D) -> Result<Json, D::Error> {
        // `serde_json` has checked this punctuation already, or fails below.
        self.rest = self.rest.trim_start_matches([',', ':', ']', '}', ' ', '\n', '\r', '\t']);
        if let Some(inside) = self.rest.strip_prefix(['[', '{']) {
            if self.depth == JSON_DEPTH_MAX {
                return Err(de::Error::custom("nested too deeply"));
            }
            self.rest = inside;
            self.depth += 1;
            let container = parser.deserialize_any(&mut *self)?;
            self.depth -= 1;
            return Ok(container);
        }
        let text = <&RawValue>::deserialize(parser)?.get();
        self.rest = &self.rest[text.len()..];
        Ok(match text {
            "null" => Json::Null,
            "true" => Json::Bool(true),
            "false" => Json::Bool(false),
            _ if !text.starts_with('"') => Json::Number(text.into()),
            _ if !text.contains('\\') => Json::text(&text[1..text.len() - 1]),
            _ => {
                let unescaped = serde_json::from_str(text);
                Json::String(
                    unescaped.map_err(|_| de::Error::custom("invalid escape in a string"))?,
                )
            }
        })
    }
}

impl<'de> Visitor<'de> for &mut Builder<'de> {
    type Value = Json;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("an array or an object")
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut array: A) -> Result<Json, A::Error> {
        let mut items = Vec::new();
        while let Some(item) = array.next_element_seed(&mut *self)? {
            items.push(item);
        }
        items.shrink_to_fit();
        Ok(Json::Array(items))
    }

    fn visit_map<A: MapAccess<'de>>(self, mut object: A) -> Result<Json, A::Error> {
        let mut fields = Vec::new();
        while let Some(key) = object.next_key_seed(&mut *self)? {
            let Json::String(name) = key else {
                return Err(de::Error::custom("key must be a string"));
            };
            fields.push((name, object.next_value_seed(&mut *self)?));
        }
        if has_name_twice(&fields) {
            return Err(de::Error::custom("duplicate key in an object"));
        }
        fields.shrink_to_fit();
        Ok(Json::Object(Object(fields)))
    }
}

fn has_name_twice(fields: &[(Box<str>, Json)]) -> bool {
    // Most objects have a handful of fields, for which a set would cost more than it saves.
    if fields.len() <= 16 {
        let mut names = fields.iter().map(|(name, _)| name).enumerate();
        return names.any(|(at, name)| fields[..at].iter().any(|(n, _)| n == name));
    }
    let mut seen = HashSet::with_capacity(fields.len());
    !fields.iter().all(|(name, _)| seen.insert(name))
}
