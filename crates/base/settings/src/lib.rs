//! The cluster-wide settings that `lakeport admin config` changes while the store runs.
//!
//! Each is declared once, in `declarations.rs`. The admin API lists and validates settings from [`ALL`], and
//! docs/reference/settings.md is generated from that list. To add one, declare it and read it where it is used:
//! `lakeport_settings::GARBAGE_GRACE.get(&view)`.
//!
//! **Invariant:** no I/O; a default is written nowhere else.

pub mod audit;
mod declarations;
pub mod maintenance;
pub mod parse;
mod setting;

pub use declarations::*;
pub use parse::{DefaultEncryption, RangeMode, UrlMode};
pub use setting::{AnySetting, Setting, Source, find};
