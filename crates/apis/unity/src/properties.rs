//! Unity's `comment` and `properties`, which are both kept as the properties of a row.

use lakeport_proto::control::Property;
use serde_json::{Map, Value};
use std::collections::BTreeMap;

const COMMENT: &str = "comment";

/// The Delta schema that a table was created with, for as long as it has no log.
pub(crate) const DECLARED_SCHEMA: &str = "lakeport.declared-schema";

/// Whether a property is stored and returned. Spark applies a table's `fs.` properties to the connections of its readers, and
/// some versions of its connector send their credentials in them.
fn is_kept(name: &str) -> bool {
    let name = name.to_ascii_lowercase();
    !name.trim_start_matches("option.").starts_with("fs.") && name != DECLARED_SCHEMA
}

/// Returns the properties to store, sorted by name.
pub(crate) fn to_store(
    comment: Option<String>,
    properties: Option<BTreeMap<String, String>>,
) -> Vec<Property> {
    let mut properties = properties.unwrap_or_default();
    properties.retain(|name, _| is_kept(name));
    if let Some(comment) = comment.filter(|comment| !comment.is_empty()) {
        properties.insert(COMMENT.to_owned(), comment);
    }
    properties.into_iter().map(|(name, value)| Property { name, value }).collect()
}

pub(crate) fn get<'a>(properties: &'a [Property], name: &str) -> Option<&'a str> {
    properties.iter().find(|property| property.name == name).map(|property| &*property.value)
}

/// Adds `properties` and `comment` to a response. deltalake fails on a comment that is `null`.
pub(crate) fn add_to(info: &mut Value, properties: &[Property]) {
    let shown =
        properties.iter().filter(|property| is_kept(&property.name) && property.name != COMMENT);
    let shown = shown.map(|property| (property.name.clone(), Value::from(&*property.value)));
    info["properties"] = shown.collect::<Map<_, _>>().into();
    if let Some(comment) = get(properties, COMMENT) {
        info[COMMENT] = comment.into();
    }
}
