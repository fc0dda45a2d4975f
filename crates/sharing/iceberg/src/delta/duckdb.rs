//! Workarounds for `DuckDB`, which are needed up to version 1.5.5 at least.
//!
//! - In files without field IDs, the entries of a map are in a group. `DuckDB` knows only the
//!   name that Java gives this group, and needs the others in the name mapping. Java rejects a
//!   mapping that names a column twice, so only `DuckDB` gets them.
//! - `DuckDB` reads timestamps with an ambiguous time zone as local times.

use serde_json::{Value, json};

/// The table property that maps the column names in files to field IDs.
const NAMES: &str = "schema.name-mapping.default";

/// Adds the names that Rust writers and legacy writers use for map entries to the name mapping.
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
        // A struct is left unchanged.
        let other = names(json!([value, key]));
        assert_eq!(adapted(other.clone()), other);
    }
}
