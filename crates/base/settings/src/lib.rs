//! The cluster-wide settings that `lakeport admin config` changes while the store runs.
//!
//! Each is declared once, in `declarations.rs`. The admin API lists and validates settings from [`ALL`], and
//! docs/reference/settings.md is generated from that list. To add one, declare it and read it where it is used:
//! `lakeport_settings::GARBAGE_GRACE.get(&view)`.
//!
//! **Invariant:** no I/O; a default is written nowhere else.

pub mod audit;
pub mod changes;
mod declarations;
pub mod maintenance;
pub mod parse;
#[cfg(test)]
mod tests;

pub use declarations::*;
pub use lakeport_settings_core::{AnySetting, Setting, Source};
pub use parse::{DefaultEncryption, RangeMode, UrlMode};

/// The setting of this name.
pub fn find(name: &str) -> Option<&'static dyn AnySetting> {
    ALL.iter().copied().find(|setting| setting.name() == name)
}
