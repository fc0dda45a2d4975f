//! Lossless JSON values, which `serde_json` parses and prints.
//!
//! Iceberg metadata has much that a catalog does not use and must preserve: default values, types of later format
//! versions, unknown fields. `serde_json::Value` rounds non-integer numbers, and an `initial-default` that changes by
//! one bit is wrong data in every old row. So numbers keep their text, and object fields their order. A duplicate key
//! is refused, because readers disagree on which one counts.

mod lists;
mod object;
mod read;
mod size;
mod write;

pub(crate) use object::FromJson;
pub use object::Object;
pub use size::parsed_size;
pub(crate) use size::{allocation, string_length};
pub(crate) use write::{check_length, objects, to_text};

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Json {
    Null,
    Bool(bool),
    /// A number, as it was written.
    Number(Box<str>),
    /// A string, without its quotes and escapes.
    String(Box<str>),
    Array(Vec<Json>),
    Object(Object),
}

impl Json {
    pub fn as_str(&self) -> Option<&str> {
        match self {
            Self::String(text) => Some(text),
            _ => None,
        }
    }

    pub(crate) fn as_object(&self) -> Option<&Object> {
        match self {
            Self::Object(object) => Some(object),
            _ => None,
        }
    }

    pub(crate) fn as_object_mut(&mut self) -> Option<&mut Object> {
        match self {
            Self::Object(object) => Some(object),
            _ => None,
        }
    }

    pub(crate) fn int(number: impl Into<i64>) -> Self {
        Self::Number(number.into().to_string().into())
    }

    pub(crate) fn text(text: impl Into<Box<str>>) -> Self {
        Self::String(text.into())
    }
}
