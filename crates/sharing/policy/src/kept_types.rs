//! The form of files that a client needs, as far as the bytes of a generated file depend on it.

use serde::{Deserialize, Serialize};

/// The types that plain files keep. Otherwise a variant becomes JSON text, a geometry or geography binary WKB, and a
/// `timestamp_ntz` the same time in UTC.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct KeptTypes {
    pub variant: bool,
    pub geospatial: bool,
    #[serde(default)]
    pub local_times: bool,
}

impl KeptTypes {
    pub fn all() -> impl Iterator<Item = Self> {
        (0..8).map(|bits| Self {
            variant: bits & 1 != 0,
            geospatial: bits & 2 != 0,
            local_times: bits & 4 != 0,
        })
    }

    #[allow(clippy::trivially_copy_pass_by_ref, reason = "for serde")]
    pub fn is_empty(&self) -> bool {
        *self == Self::default()
    }
}

/// The layout that a client needs, whatever the table's options ask for.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum NeededLayout {
    /// It reads the table's own schema.
    #[default]
    Any,
    /// Files must have the names and types of the schema.
    Plain,
    /// They must also have all of its columns.
    SelfContained,
}

impl NeededLayout {
    #[allow(clippy::trivially_copy_pass_by_ref, reason = "for serde")]
    pub fn is_any(&self) -> bool {
        *self == Self::Any
    }
}
