//! Settings that take effect without a restart.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

routes! {
    /// List settings
    LIST_SETTINGS: Get "/config", ConfigGet, () => SettingList;
    /// Set or unset a setting
    PUT_SETTING: Put "/config/{key}", ConfigUpdate, SettingValue => (), planned;
}

/// A setting.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub struct Setting {
    /// Setting name.
    pub key: String,
    /// Description, with the default.
    pub meaning: String,
    /// Current value; absent if the default applies.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub value: Option<String>,
    /// Who last set or reset it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub changed_by: Option<String>,
    /// When it was last set or reset: RFC 3339, UTC.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub changed_at: Option<String>,
    /// `VARIABLE=VALUE`, if the environment of the node that responds overrides the setting.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub overridden_by: Option<String>,
    /// For the `If-Match` header of an update; 0 if it was never set.
    #[serde(default)]
    pub revision: u64,
}

/// All settings.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub struct SettingList {
    /// Includes those that have their default.
    pub settings: Vec<Setting>,
}

/// The value to give a setting.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct SettingValue {
    /// Omit it to reset the setting to its default.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub value: Option<String>,
}
