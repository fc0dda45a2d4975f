//! The JSON of a policy. Unknown fields, a field twice and values of another shape are refused.

use serde::Deserialize;
use serde::de::value::{MapAccessDeserializer, SeqAccessDeserializer};
use serde::de::{Deserializer, Error as _, MapAccess, SeqAccess, Visitor};
use std::fmt;
use std::marker::PhantomData;

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct RawPolicy {
    #[serde(rename = "Version")]
    pub(super) version: Option<String>,
    #[serde(rename = "Id", alias = "ID")]
    #[allow(dead_code)] // known, and without meaning here
    pub(super) id: Option<String>,
    #[serde(rename = "Statement", deserialize_with = "one_or_many")]
    pub(super) statements: Vec<RawStatement>,
}

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields, rename_all = "PascalCase")]
pub(super) struct RawStatement {
    pub(super) sid: Option<String>,
    pub(super) effect: RawEffect,
    pub(super) principal: Option<RawPrincipal>,
    #[serde(default)]
    pub(super) action: Option<Texts>,
    #[serde(default)]
    pub(super) not_action: Option<Texts>,
    #[serde(default)]
    pub(super) resource: Option<Texts>,
    #[serde(default)]
    pub(super) not_resource: Option<Texts>,
    #[serde(default)]
    pub(super) condition: Entries<Entries<Scalars>>,
}

#[derive(Debug, Clone, Copy, Deserialize)]
pub(super) enum RawEffect {
    Allow,
    Deny,
}

/// `"*"`, or `{"AWS": …}`.
#[derive(Debug)]
pub(super) struct RawPrincipal(pub(super) Vec<String>);

#[derive(Debug, Default)]
pub(super) struct Texts(pub(super) Vec<String>);

/// Texts, truth values and numbers, or a list of them; as texts.
#[derive(Debug, Default)]
pub(super) struct Scalars(pub(super) Vec<String>);

/// A JSON object in its own order, without a key twice.
#[derive(Debug)]
pub(super) struct Entries<V>(pub(super) Vec<(String, V)>);

impl<V> Default for Entries<V> {
    fn default() -> Self {
        Self(Vec::new())
    }
}

impl<'de, V: Deserialize<'de>> Deserialize<'de> for Entries<V> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        struct EntriesVisitor<V>(PhantomData<V>);

        impl<'de, V: Deserialize<'de>> Visitor<'de> for EntriesVisitor<V> {
            type Value = Entries<V>;

            fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str("an object")
            }

            fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<Self::Value, A::Error> {
                let mut entries: Vec<(String, V)> = Vec::new();
                while let Some((key, value)) = map.next_entry::<String, V>()? {
                    // Objects here are short, or the document would be too long.
                    if entries.iter().any(|(k, _)| *k == key) {
                        return Err(A::Error::custom(format!("duplicate key {key:?}")));
                    }
                    entries.push((key, value));
                }
                Ok(Entries(entries))
            }
        }
        deserializer.deserialize_map(EntriesVisitor(PhantomData))
    }
}

impl<'de> Deserialize<'de> for Texts {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        struct TextsVisitor;

        impl<'de> Visitor<'de> for TextsVisitor {
            type Value = Texts;

            fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str("a string or a list of strings")
            }

            fn visit_str<E>(self, text: &str) -> Result<Texts, E> {
                Ok(Texts(vec![text.to_owned()]))
            }

            fn visit_seq<A: SeqAccess<'de>>(self, seq: A) -> Result<Texts, A::Error> {
                Deserialize::deserialize(SeqAccessDeserializer::new(seq)).map(Texts)
            }
        }
        deserializer.deserialize_any(TextsVisitor)
    }
}

impl<'de> Deserialize<'de> for Scalars {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let value = serde_json::Value::deserialize(deserializer)?;
        let items = match value {
            serde_json::Value::Array(items) => items,
            single => vec![single],
        };
        let texts = items.into_iter().map(|item| match item {
            serde_json::Value::String(text) => Ok(text),
            serde_json::Value::Bool(b) => Ok(b.to_string()),
            serde_json::Value::Number(n) => Ok(n.to_string()),
            _ => Err(D::Error::custom("a condition's values must be strings, numbers or booleans")),
        });
        texts.collect::<Result<_, _>>().map(Scalars)
    }
}

impl<'de> Deserialize<'de> for RawPrincipal {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        struct PrincipalVisitor;

        impl<'de> Visitor<'de> for PrincipalVisitor {
            type Value = RawPrincipal;

            fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str("\"*\" or {\"AWS\": …}")
            }

            fn visit_str<E: serde::de::Error>(self, text: &str) -> Result<RawPrincipal, E> {
                match text {
                    "*" => Ok(RawPrincipal(vec!["*".to_owned()])),
                    _ => Err(E::custom("a principal must be \"*\" or {\"AWS\": …}")),
                }
            }

            fn visit_map<A: MapAccess<'de>>(self, map: A) -> Result<RawPrincipal, A::Error> {
                let entries = Entries::<Texts>::deserialize(MapAccessDeserializer::new(map))?;
                let mut names = Vec::new();
                for (kind, texts) in entries.0 {
                    if kind != "AWS" {
                        let reason = format!("principals of kind {kind:?} are not supported");
                        return Err(A::Error::custom(reason));
                    }
                    names.extend(texts.0);
                }
                Ok(RawPrincipal(names))
            }
        }
        deserializer.deserialize_any(PrincipalVisitor)
    }
}

fn one_or_many<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Vec<RawStatement>, D::Error> {
    struct StatementsVisitor;

    impl<'de> Visitor<'de> for StatementsVisitor {
        type Value = Vec<RawStatement>;

        fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
            f.write_str("a statement or a list of statements")
        }

        fn visit_map<A: MapAccess<'de>>(self, map: A) -> Result<Self::Value, A::Error> {
            let statement = RawStatement::deserialize(MapAccessDeserializer::new(map))?;
            Ok(vec![statement])
        }

        fn visit_seq<A: SeqAccess<'de>>(self, seq: A) -> Result<Self::Value, A::Error> {
            Deserialize::deserialize(SeqAccessDeserializer::new(seq))
        }
    }
    deserializer.deserialize_any(StatementsVisitor)
}
