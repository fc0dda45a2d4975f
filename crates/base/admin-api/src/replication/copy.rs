//! The state of an off-site backup, and the result of a rebuild from it.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

/// The encryption and the recovery window of an off-site backup.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub struct CopyStatus {
    /// Whether all new objects are encrypted with the copy's key.
    pub encrypts: bool,
    /// Whether the bytes of some objects may be readable without the key.
    pub has_plaintext: bool,
    /// How long it keeps removed versions; 0 if it does not.
    pub window_seconds: u64,
    /// It has kept the versions that were removed after this time.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub kept_since: Option<String>,
    /// When, within the window, it last released versions early because the service was full.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub gave_way_at: Option<String>,
    /// Why the last attempt to encrypt or release older objects failed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub error: Option<String>,
}

/// Something that a rebuild has left out.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub struct RebuildLoss {
    /// `BUCKET/KEY` of an object, or else a description.
    pub name: String,
    /// What is wrong with it.
    pub error: String,
}

/// What a rebuild has left out.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub struct RebuildReport {
    /// The number of losses.
    pub count: u64,
    /// The first 1,000. The log of the control leader has all.
    pub items: Vec<RebuildLoss>,
    /// Up to 1,000 tables that may lack files: the location of a Delta table, or the path of one in the catalog.
    pub tables: Vec<String>,
}
