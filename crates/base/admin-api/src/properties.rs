//! The properties of a recipient, which filters refer to.

use serde::Deserialize;
use serde::de::{Deserializer, Error, MapAccess, Visitor};
use std::collections::BTreeMap;
use std::fmt;
use std::marker::PhantomData;

/// Numbers are refused, because YAML reads `1.10` and `0x10` as other values than their text.
#[derive(Deserialize)]
#[serde(untagged, expecting = "a property takes a string or a list of strings: quote numbers")]
enum Values {
    One(String),
    Many(Vec<String>),
}

pub(crate) fn deserialize<'de, D: Deserializer<'de>>(
    deserializer: D,
) -> Result<BTreeMap<String, Vec<String>>, D::Error> {
    let lists = distinct(deserializer)?.into_iter().map(|(name, values)| match values {
        Values::One(value) => (name, vec![value]),
        Values::Many(values) => (name, values),
    });
    Ok(lists.collect())
}

/// A map in which a repeated key is an error, instead of replacing the first one.
pub(crate) fn distinct<'de, D: Deserializer<'de>, T: Deserialize<'de>>(
    deserializer: D,
) -> Result<BTreeMap<String, T>, D::Error> {
    struct Entries<T>(PhantomData<T>);
    impl<'de, T: Deserialize<'de>> Visitor<'de> for Entries<T> {
        type Value = BTreeMap<String, T>;

        fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
            f.write_str("a map of names to values")
        }

        fn visit_map<M: MapAccess<'de>>(self, mut entries: M) -> Result<Self::Value, M::Error> {
            let mut all = BTreeMap::new();
            while let Some((name, value)) = entries.next_entry::<String, T>()? {
                if all.insert(name.clone(), value).is_some() {
                    return Err(M::Error::custom(format_args!("`{name}` is given twice")));
                }
            }
            Ok(all)
        }
    }
    deserializer.deserialize_map(Entries(PhantomData))
}
