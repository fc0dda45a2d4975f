//! Refuses keys without a value in a declaration of shares or recipients.
//!
//! An unset template variable leaves such a key, and reading it as "none" would lift a restriction. Every key needs a
//! value unless it is listed here, so a key that is added later is covered too.

use serde::de::{
    self, Deserialize, DeserializeSeed, Deserializer, EnumAccess, IgnoredAny, MapAccess, SeqAccess,
    VariantAccess, Visitor,
};
use std::fmt;

/// Keys for which no value gives less access, or the same. `tables` needs one next to a `source`, which would share
/// those tables without their options.
const MAY_BE_BLANK: [&str; 11] = [
    "delta",
    "description",
    "endpoint",
    "iceberg",
    "notice",
    "recipients",
    "schemas",
    "shares",
    "source",
    "tables",
    "volumes",
];

/// Keys whose empty text is left to the validation of table options, which refuses it in any request.
const NEVER_EMPTY: [&str; 4] = ["columns", "excludeColumns", "partitionFilter", "rowFilter"];

/// Maps whose keys are the user's own names, so that none of them may be blank.
const OF_NAMES: [&str; 2] = ["masks", "properties"];

/// Reads a null as an omitted key. A YAML parser that is asked for text would return the word.
pub(crate) fn or_default<'de, D: Deserializer<'de>, T: Deserialize<'de> + Default>(
    deserializer: D,
) -> Result<T, D::Error> {
    Option::deserialize(deserializer).map(Option::unwrap_or_default)
}

/// Deserialises from any YAML or JSON document in which no blank key or list item could widen access.
#[derive(Clone, Copy, Debug)]
pub struct NoBlankKeys;

impl<'de> Deserialize<'de> for NoBlankKeys {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        Location::Key("config").deserialize(deserializer).map(|_| Self)
    }
}

/// Where a value is. Visiting it returns whether it is blank.
#[derive(Clone, Copy)]
enum Location<'a> {
    Key(&'a str),
    Item(&'a str),
    /// A key of one of the maps [`OF_NAMES`].
    Name(&'a str),
}

fn no_value<E: de::Error>(key: &str) -> E {
    E::custom(format_args!(
        "`{key}` has no value, which could widen access: give it one, or remove the key"
    ))
}

impl Location<'_> {
    fn blank<E: de::Error>(self) -> Result<bool, E> {
        match self {
            Self::Key(key) if MAY_BE_BLANK.contains(&key) => Ok(true),
            Self::Key(key) => Err(no_value(key)),
            Self::Name(name) => Err(E::custom(format_args!(
                "`{name}` has no value: give it one, or remove the key. The mask \"null\" needs its quotes"
            ))),
            Self::Item(key) => Err(E::custom(format_args!(
                "an item of `{key}` has no value: give it one, or remove the item"
            ))),
        }
    }
}

impl<'de> DeserializeSeed<'de> for Location<'_> {
    type Value = bool;

    fn deserialize<D: Deserializer<'de>>(self, deserializer: D) -> Result<bool, D::Error> {
        deserializer.deserialize_any(self)
    }
}

macro_rules! scalars {
    ($($method:ident($scalar:ty)),+) => {
        $(fn $method<E: de::Error>(self, _: $scalar) -> Result<bool, E> {
            Ok(false)
        })+
    };
}

impl<'de> Visitor<'de> for Location<'_> {
    type Value = bool;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a value")
    }

    scalars! { visit_bool(bool), visit_i64(i64), visit_i128(i128), visit_u64(u64), visit_u128(u128), visit_f64(f64) }

    fn visit_str<E: de::Error>(self, text: &str) -> Result<bool, E> {
        match self {
            _ if !text.is_empty() => Ok(false),
            Self::Key(key) if NEVER_EMPTY.contains(&key) => Ok(true),
            _ => self.blank(),
        }
    }

    fn visit_unit<E: de::Error>(self) -> Result<bool, E> {
        self.blank()
    }

    fn visit_none<E: de::Error>(self) -> Result<bool, E> {
        self.blank()
    }

    /// A YAML value with a tag.
    fn visit_enum<A: EnumAccess<'de>>(self, tagged: A) -> Result<bool, A::Error> {
        tagged.variant::<IgnoredAny>()?.1.newtype_variant_seed(self)
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut items: A) -> Result<bool, A::Error> {
        let (Self::Key(key) | Self::Item(key) | Self::Name(key)) = self;
        while items.next_element_seed(Location::Item(key))?.is_some() {}
        Ok(false)
    }

    fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<bool, A::Error> {
        let mut has_source = false;
        let mut has_blank_tables = false;
        let has_names = matches!(self, Self::Key(key) if OF_NAMES.contains(&key));
        while let Some(key) = map.next_key::<String>()? {
            let location = if has_names { Location::Name(&key) } else { Location::Key(&key) };
            let is_blank = map.next_value_seed(location)?;
            has_source |= key == "source" && !is_blank;
            has_blank_tables |= key == "tables" && is_blank;
        }
        if has_source && has_blank_tables { Err(no_value("tables")) } else { Ok(false) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::{Value, json};

    fn refusal(document: &Value) -> Option<String> {
        let checked = serde_json::from_str::<NoBlankKeys>(&document.to_string());
        checked.err().map(|error| error.to_string())
    }

    #[test]
    fn a_blank_that_could_widen_access_is_refused_at_any_depth() {
        for (inner, key) in [
            (json!({ "allowedAddresses": null }), "allowedAddresses"),
            (json!({ "allowedAddresses": [null] }), "allowedAddresses"),
            (json!({ "options": null }), "options"),
            (json!({ "options": { "columns": [null] } }), "columns"),
            (json!({ "limits": { "concurrency": null } }), "concurrency"),
            (json!({ "source": { "exclude": ["a", ""] } }), "exclude"),
            (json!({ "source": {}, "tables": null }), "tables"),
            (json!({ "options": { "rowFilter": null } }), "rowFilter"),
            (json!({ "options": { "masks": { "description": null } } }), "description"),
            (json!({ "addedLater": null }), "addedLater"),
        ] {
            let found = refusal(&json!({ "shares": [{ "schemas": [inner] }] }));
            assert!(found.unwrap().contains(&format!("`{key}` has no value")));
        }
    }

    #[test]
    fn exports_and_harmless_blanks_pass() {
        let document = json!({
            "shares": [{ "name": "a", "description": null, "schemas": [{ "source": null, "tables": null }] }],
            "recipients": [{ "description": "", "shares": [], "allowedAddresses": [], "suspended": false, "limits": {} }],
        });
        assert_eq!(refusal(&document), None);
    }
}
