use super::{Json, Object};
use crate::error::Error;
use crate::limits::METADATA_BYTES_MAX;
use serde::ser::{Error as _, Serialize, Serializer};
use serde_json::value::RawValue;
use std::fmt;

impl fmt::Display for Json {
    /// Compact JSON.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&to_text(self))
    }
}

/// Works only with `serde_json`, which writes a [`RawValue`] unchanged.
impl Serialize for Json {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        match self {
            Self::Null => serializer.serialize_unit(),
            Self::Bool(value) => serializer.serialize_bool(*value),
            Self::Number(text) => {
                let number: &RawValue = serde_json::from_str(text).map_err(S::Error::custom)?;
                number.serialize(serializer)
            }
            Self::String(text) => serializer.serialize_str(text),
            Self::Array(items) => serializer.collect_seq(items),
            Self::Object(object) => object.serialize(serializer),
        }
    }
}

impl Serialize for Object {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_map(self.iter())
    }
}

/// Writes metadata, or a part of it, as compact JSON.
pub(crate) fn to_text(value: &impl Serialize) -> String {
    serde_json::to_string(value).expect("keys are strings, and numbers come from JSON or integers")
}

/// The JSON of each part, to be written as an array.
pub(crate) fn objects<T>(parts: &[T], json: fn(&T) -> &Object) -> Vec<&Object> {
    parts.iter().map(json).collect()
}

/// Refuses a metadata file that would be too long to read back.
pub(crate) fn check_length(metadata: String) -> Result<String, Error> {
    match metadata.len() {
        0..=METADATA_BYTES_MAX => Ok(metadata),
        found => Err(Error::TooMany {
            path: "bytes of metadata".to_owned(),
            found,
            max: METADATA_BYTES_MAX,
        }),
    }
}
