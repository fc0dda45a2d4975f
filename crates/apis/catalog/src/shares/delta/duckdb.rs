//! Where `DuckDB` reads tables in a way of its own, up to version 1.5.5 at least.
//!
//! - Files without ids have a group for the entries of a map. It knows this by the name that Java gives it, and has to be
//!   told others; but Java refuses a mapping that names a column twice.
//! - Times that don't say whether they have a zone it takes for times of the zone that its user is in.

use crate::request::CatalogRequest;
use serde_json::{Value, json};

/// The property with the names that columns have in files.
const NAMES: &str = "schema.name-mapping.default";

/// Whether a client is `DuckDB`.
pub(crate) fn is_duckdb(req: &CatalogRequest) -> bool {
    let agent = req.header("user-agent").unwrap_or_default();
    agent.starts_with("duckdb/")
}

/// The metadata of a table with other names for the entries of maps, as writers in Rust have them, and old ones.
pub(super) fn adapted(mut metadata: Value) -> Value {
    let names = &mut metadata["properties"][NAMES];
    let text = names.as_str().unwrap_or_default();
    if let Ok(mut fields) = serde_json::from_str::<Vec<Value>>(text) {
        name_entries(&mut fields);
        *names = Value::from(fields).to_string().into();
    }
    metadata
}

fn name_entries(fields: &mut [Value]) {
    for field in fields {
        let Some(Value::Array(inner)) = field.get_mut("fields") else {
            continue;
        };
        name_entries(inner);
        let is_map = matches!(&inner[..], [key, value]
            if key["names"] == json!(["key"]) && value["names"] == json!(["value"]));
        if is_map {
            let entries = json!({"names": ["entries", "map"], "fields": inner.clone()});
            inner.push(entries);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn maps_get_more_names() {
        let key = json!({"field-id": 2, "names": ["key"]});
        let value = json!({"field-id": 3, "names": ["value"]});
        let names = |fields: Value| {
            let fields = json!([{"field-id": 1, "names": ["m"], "fields": fields},
                {"field-id": 4, "names": ["n"]}]);
            json!({"properties": {NAMES: fields.to_string()}})
        };
        let entries = json!({"names": ["entries", "map"], "fields": [key, value]});
        let plain = names(json!([key, value]));
        assert_eq!(adapted(plain), names(json!([key, value, entries])));
        // A struct.
        let other = names(json!([value, key]));
        assert_eq!(adapted(other.clone()), other);
    }
}
