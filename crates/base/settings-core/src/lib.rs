//! How a setting is declared and read, and the settings that `metadata`, `cluster` and `object`
//! read. A change here recompiles nearly everything, so all other settings are declared in
//! `lakeport_settings`, which re-exports these.
//!
//! **Invariant:** no I/O; a default is written nowhere else.

mod declarations;
pub mod parse;
mod setting;

pub use declarations::*;
pub use parse::{DefaultEncryption, RangeMode};
pub use setting::{AnySetting, Setting, Source};

/// The lowest feature level at which this version serves: that of the previous release.
pub const OLDEST_FEATURE_LEVEL: u32 = 20;
