//! How a table is shared: its history, filters and other options.

use lakeport_restrictions::Rewrite;
use serde::de::{self, Deserializer, Unexpected, Visitor};
use serde::{Deserialize, Serialize, Serializer};
use std::collections::BTreeMap;
use std::fmt;
use std::str::FromStr;
use utoipa::ToSchema;
use utoipa::openapi::schema::SchemaType;
use utoipa::openapi::{Object, ObjectBuilder, Type};

/// Options of a shared table. In an update, an omitted option keeps its value. A response has `history` and the options
/// that are in use. Unknown options and nulls are refused, because ignoring one could expose data.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields, default)]
#[schema(as = TableOptions)]
pub struct TableOptionsView {
    /// Whether recipients can read earlier versions and changes, including deleted rows. It is off by default.
    #[serde(deserialize_with = "switch", skip_serializing_if = "Option::is_none")]
    pub history: Option<bool>,
    /// The first version that recipients can read.
    #[serde(deserialize_with = "present", skip_serializing_if = "Option::is_none")]
    #[schema(schema_with = start_version_schema)]
    pub start_version: Option<StartVersion>,
    /// Follow the table's name or path: a table that takes it is shared in its place, with the same filters. Without it,
    /// another Delta table at the same path is not shared.
    #[serde(deserialize_with = "switch", skip_serializing_if = "Option::is_none")]
    pub by_name: Option<bool>,
    /// Which files are copied.
    #[serde(deserialize_with = "read_rewrite", serialize_with = "write_rewrite")]
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(schema_with = rewrite_schema)]
    pub rewrite: Option<Rewrite>,
    /// As `rewrite: true`, and every file has all shared columns, partition columns included.
    #[serde(deserialize_with = "switch", skip_serializing_if = "Option::is_none")]
    pub self_contained: Option<bool>,
    /// The only columns to share, nested fields by their dotted names; empty for all.
    #[serde(deserialize_with = "present", skip_serializing_if = "Option::is_none")]
    pub columns: Option<Vec<String>>,
    /// Columns not to share, nested fields by their dotted names; empty for none.
    #[serde(deserialize_with = "present", skip_serializing_if = "Option::is_none")]
    pub exclude_columns: Option<Vec<String>>,
    /// Masked or excluded columns that the table may lack when its options are set. Other unknown names are refused.
    #[serde(deserialize_with = "present", skip_serializing_if = "Option::is_none")]
    pub absent_columns: Option<Vec<String>>,
    /// Masks by column: `null`, `constant:VALUE`, `redact`, `first:N`, `last:N`, `hash`, `month` or `year`. In an update
    /// other columns keep theirs, and `off` removes one.
    #[serde(deserialize_with = "present_map", skip_serializing_if = "Option::is_none")]
    pub masks: Option<BTreeMap<String, String>>,
    /// SQL condition that selects the rows to share; empty for all.
    #[serde(deserialize_with = "present", skip_serializing_if = "Option::is_none")]
    pub row_filter: Option<String>,
    /// SQL condition on partition columns that selects the files to share; empty for all.
    #[serde(deserialize_with = "present", skip_serializing_if = "Option::is_none")]
    pub partition_filter: Option<String>,
    /// Share it without the share's rule, and although it is unrestricted in a share that has restricted tables.
    #[serde(deserialize_with = "switch", skip_serializing_if = "Option::is_none")]
    pub exempt: Option<bool>,
    /// Folders (`s3://BUCKET/PREFIX`) outside a Delta table in which it may have files, as a shallow clone does.
    #[serde(deserialize_with = "present", skip_serializing_if = "Option::is_none")]
    pub allowed_locations: Option<Vec<String>>,
    /// Give recipients temporary credentials for the folder of a Delta table that is shared in full. For a new table it
    /// implies history.
    #[serde(deserialize_with = "switch", skip_serializing_if = "Option::is_none")]
    pub directory_access: Option<bool>,
    /// Refuse S3 deletes of the live files of a Delta table.
    #[serde(deserialize_with = "switch", skip_serializing_if = "Option::is_none")]
    pub delete_protection: Option<bool>,
    /// Interval of compaction and checkpoints of a Delta table, such as `6h`, or `off`.
    #[serde(deserialize_with = "present", skip_serializing_if = "Option::is_none")]
    pub maintenance: Option<String>,
}

fn start_version_schema() -> Object {
    text_or(Type::Integer, "The first version that recipients can read: a number, or `current`.")
}

fn rewrite_schema() -> Object {
    text_or(
        Type::Boolean,
        "Which files are copied. With `false` or `auto`, the default, the store chooses each file's form. With `true`, every \
         client gets plain Parquet. With `never`, a file that needs a copy is refused.",
    )
}

/// The schema of a field that takes a string or another type.
fn text_or(other: Type, description: &str) -> Object {
    let types = SchemaType::Array(vec![other, Type::String]);
    ObjectBuilder::new().schema_type(types).description(Some(description)).build()
}

/// Builds options from two others, field by field.
macro_rules! combine {
    ($a:expr, $b:expr, |$x:ident, $y:ident| $value:expr) => {
        combine!($a, $b, $x, $y, $value; history start_version by_name rewrite self_contained columns masks row_filter exempt
            exclude_columns absent_columns partition_filter allowed_locations directory_access delete_protection maintenance)
    };
    ($a:expr, $b:expr, $x:ident, $y:ident, $value:expr; $($field:ident)+) => {
        TableOptionsView {
            $($field: {
                let $x = $a.$field.as_ref();
                let $y = $b.$field.as_ref();
                $value.cloned()
            },)+
        }
    };
}

impl TableOptionsView {
    /// Whether no option is given.
    pub fn is_empty(&self) -> bool {
        *self == Self::default()
    }

    /// These options, and those of `base` where these have none.
    #[must_use]
    pub fn or(&self, base: &Self) -> Self {
        let mut all = combine!(self, base, |own, other| own.or(other));
        if let Some((own, other)) = self.masks.clone().zip(base.masks.clone()) {
            all.masks = Some(other.into_iter().chain(own).collect());
        }
        all
    }

    /// Those of these options that `base` does not have with the same value.
    #[must_use]
    pub fn without(&self, base: &Self) -> Self {
        combine!(self, base, |own, other| own.filter(|_| own != other))
    }
}

/// The first version of a table that recipients can read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum StartVersion {
    /// This version.
    Number(u64),
    /// The table's latest version at the time of the request.
    Current,
}

const START_VERSIONS: &str = "a version number or \"current\"";

impl FromStr for StartVersion {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        match text.parse() {
            Ok(number) => Ok(Self::Number(number)),
            Err(_) if text == "current" => Ok(Self::Current),
            Err(_) => Err(format!("expected {START_VERSIONS}")),
        }
    }
}

impl fmt::Display for StartVersion {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Number(number) => write!(f, "{number}"),
            Self::Current => f.write_str("current"),
        }
    }
}

impl Serialize for StartVersion {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        match self {
            Self::Number(number) => serializer.serialize_u64(*number),
            Self::Current => serializer.collect_str(self),
        }
    }
}

impl<'de> Deserialize<'de> for StartVersion {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        struct Version;
        impl Visitor<'_> for Version {
            type Value = StartVersion;

            fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str(START_VERSIONS)
            }

            fn visit_u64<E>(self, number: u64) -> Result<StartVersion, E> {
                Ok(StartVersion::Number(number))
            }

            fn visit_str<E: de::Error>(self, text: &str) -> Result<StartVersion, E> {
                let invalid = |_| E::invalid_value(Unexpected::Str(text), &self);
                text.parse().map_err(invalid)
            }
        }
        deserializer.deserialize_any(Version)
    }
}

/// An optional field that is not null.
pub(crate) fn present<'de, D: Deserializer<'de>, T: Deserialize<'de>>(
    deserializer: D,
) -> Result<Option<T>, D::Error> {
    T::deserialize(deserializer).map(Some)
}

pub(crate) fn present_map<'de, D: Deserializer<'de>>(
    deserializer: D,
) -> Result<Option<BTreeMap<String, String>>, D::Error> {
    crate::properties::distinct(deserializer).map(Some)
}

/// A boolean, or `on` or `off` as on the command line.
pub(crate) fn switch<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Option<bool>, D::Error> {
    struct Switch;
    impl Visitor<'_> for Switch {
        type Value = bool;

        fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
            f.write_str("true, false, on or off")
        }

        fn visit_bool<E>(self, value: bool) -> Result<bool, E> {
            Ok(value)
        }

        fn visit_str<E: de::Error>(self, text: &str) -> Result<bool, E> {
            parse_switch(text).ok_or_else(|| E::invalid_value(Unexpected::Str(text), &self))
        }
    }
    deserializer.deserialize_any(Switch).map(Some)
}

fn parse_switch(text: &str) -> Option<bool> {
    match text.to_ascii_lowercase().as_str() {
        "on" | "yes" | "true" => Some(true),
        "off" | "no" | "false" => Some(false),
        _ => None,
    }
}

/// Reads `auto`, `never`, or a [`switch`], whose `off` means `auto`.
fn read_rewrite<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Option<Rewrite>, D::Error> {
    struct Mode;
    impl Visitor<'_> for Mode {
        type Value = Rewrite;

        fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
            f.write_str("auto, on or never")
        }

        fn visit_bool<E>(self, is_on: bool) -> Result<Rewrite, E> {
            Ok(if is_on { Rewrite::On } else { Rewrite::Auto })
        }

        fn visit_str<E: de::Error>(self, text: &str) -> Result<Rewrite, E> {
            if let Some(is_on) = parse_switch(text) {
                return self.visit_bool(is_on);
            }
            let mut others = [Rewrite::Auto, Rewrite::Never].into_iter();
            let named = others.find(|mode| text.eq_ignore_ascii_case(mode.name()));
            named.ok_or_else(|| E::invalid_value(Unexpected::Str(text), &self))
        }
    }
    deserializer.deserialize_any(Mode).map(Some)
}

/// Writes `auto` and `on` as booleans.
#[allow(clippy::ref_option, clippy::trivially_copy_pass_by_ref)] // serde's signature
fn write_rewrite<S: Serializer>(mode: &Option<Rewrite>, serializer: S) -> Result<S::Ok, S::Error> {
    match mode.unwrap_or_default() {
        Rewrite::Auto => serializer.serialize_bool(false),
        Rewrite::On => serializer.serialize_bool(true),
        Rewrite::Never => serializer.serialize_str(Rewrite::Never.name()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::{from_value, json};

    #[test]
    fn options_that_could_be_misread_are_refused() {
        for bad in [
            json!({ "rowfilter": "a = 1" }),
            json!({ "rowFilter": null }),
            json!({ "history": null }),
            json!({ "history": "of" }),
            json!({ "rewrite": null }),
            json!({ "rewrite": "always" }),
            json!({ "startVersion": -1 }),
            json!({ "startVersion": "now" }),
        ] {
            let parsed = from_value::<TableOptionsView>(bad.clone());
            assert!(parsed.is_err(), "{bad}");
        }
    }

    #[test]
    fn rewrite_is_a_boolean_unless_it_is_never() {
        for (given, shown) in [
            (json!(false), json!(false)),
            (json!("off"), json!(false)),
            (json!("auto"), json!(false)),
            (json!(true), json!(true)),
            (json!("on"), json!(true)),
            (json!("Never"), json!("never")),
        ] {
            let options: TableOptionsView = from_value(json!({ "rewrite": given })).unwrap();
            assert_eq!(json!(options), json!({ "rewrite": shown }));
        }
    }

    #[test]
    fn options_are_merged_and_compared_by_field() {
        let options = |value| from_value::<TableOptionsView>(value).unwrap();
        let base = options(json!({ "history": "on", "startVersion": 3 }));
        let change = options(json!({ "history": true, "startVersion": "current", "columns": [] }));
        assert_eq!(
            json!(base.or(&change)),
            json!({ "history": true, "startVersion": 3, "columns": [] })
        );
        assert_eq!(
            json!(change.without(&base)),
            json!({ "startVersion": "current", "columns": [] })
        );
    }
}
