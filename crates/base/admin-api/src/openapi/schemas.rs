//! Adjusts derived schemas to the API's rules for nulls and for newer servers.

use serde_json::{Map, Value};

/// Removes null from the optional fields of a type that refuses unknown fields. Many of them refuse null too, since an unset
/// template variable would lift a restriction, and omitting the field works for all.
pub(super) fn remove_nulls(schema: &mut Value) {
    let is_strict = schema["additionalProperties"] == false;
    let required = schema["required"].as_array().cloned().unwrap_or_default();
    let properties = schema.get_mut("properties").and_then(Value::as_object_mut);
    for (name, property) in properties.into_iter().flatten() {
        let Some(property) = property.as_object_mut() else {
            continue;
        };
        property.retain(|keyword, value| keyword != "default" || !value.is_null());
        if is_strict && !required.iter().any(|one| one == name.as_str()) {
            remove_null(property);
        }
    }
}

fn remove_null(property: &mut Map<String, Value>) {
    if let Some(Value::Array(types)) = property.get_mut("type") {
        types.retain(|name| name != "null");
        if let [only] = types.as_slice() {
            let only = only.clone();
            property.insert("type".to_owned(), only);
        }
    }
    if let Some(Value::Array(choices)) = property.get_mut("oneOf") {
        choices.retain(|choice| choice["type"] != "null");
        if let [Value::Object(only)] = choices.as_slice() {
            let only = only.clone();
            property.remove("oneOf");
            property.extend(only);
        }
    }
}

/// Lets a schema of responses accept the fields and values of a newer server.
///
/// Unknown fields are allowed explicitly, so that generated clients keep them. A client that dropped a restriction between
/// reading a share and writing it back would widen access.
pub(super) fn open(schema: &mut Value) {
    if schema["additionalProperties"] == false {
        schema["additionalProperties"] = true.into();
    }
    if let Some(Value::Array(values)) = schema.as_object_mut().and_then(|all| all.remove("enum")) {
        let values = values.iter().filter_map(Value::as_str).map(|value| format!("`{value}`"));
        let values = Vec::from_iter(values).join(", ");
        let about = schema["description"].as_str().unwrap_or_default();
        let description = format!("{about} One of {values}. Newer servers may add values.");
        schema["description"] = description.into();
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn only_optional_fields_of_strict_types_lose_null() {
        let fields = json!({
            "text": { "type": ["string", "null"], "default": null },
            "rule": { "oneOf": [{ "$ref": "Rule" }, { "type": "null" }] },
            "needed": { "type": ["string", "null"] },
        });
        let mut lenient = json!({ "properties": fields, "required": ["needed"] });
        let mut strict = lenient.clone();
        strict["additionalProperties"] = false.into();
        remove_nulls(&mut strict);
        remove_nulls(&mut lenient);
        let expected = json!({
            "text": { "type": "string" },
            "rule": { "$ref": "Rule" },
            "needed": { "type": ["string", "null"] },
        });
        assert_eq!(strict["properties"], expected);
        assert_eq!(lenient["properties"]["text"], json!({ "type": ["string", "null"] }));
        assert_eq!(lenient["properties"]["rule"], fields["rule"]);
    }
}
