//! Defaults for the fields that format version 1 may omit.

use crate::error::Error;
use crate::json::{Json, Object};
use crate::partition::PARTITION_ID_FIRST;

/// Adds the fields that format version 2 requires, with the specification's defaults.
pub(super) fn complete(json: &mut Object) -> Result<(), Error> {
    json.set("last-sequence-number", Json::int(0));
    if !has_items(json, "schemas") {
        let mut schema = json.need::<&Object>("schema")?.clone();
        let id = schema.find::<i32>("schema-id")?.unwrap_or(0);
        schema.set("schema-id", Json::int(id));
        json.set("current-schema-id", Json::int(id));
        json.set("schemas", Json::Array(vec![Json::Object(schema)]));
    }
    if !has_items(json, "partition-specs") {
        let fields = json.get("partition-spec").cloned();
        let spec =
            [("spec-id", Json::int(0)), ("fields", fields.unwrap_or(Json::Array(Vec::new())))];
        json.set("default-spec-id", Json::int(0));
        json.set("partition-specs", Json::Array(vec![Json::Object(spec.into())]));
    }
    // Without partition field ids, those of each spec are sequential from 1000.
    for spec in json.objects_mut("partition-specs") {
        for (field, id) in spec.objects_mut("fields").zip(PARTITION_ID_FIRST..) {
            if field.get("field-id").is_none() {
                field.set("field-id", Json::int(id));
            }
        }
    }
    if json.get("last-partition-id").is_none() {
        // The highest id in use is taken into account for every version.
        json.set("last-partition-id", Json::int(PARTITION_ID_FIRST - 1));
    }
    if json.get("sort-orders").is_none() {
        json.set("sort-orders", Json::Array(Vec::new()));
    }
    Ok(())
}

fn has_items(json: &Object, name: &str) -> bool {
    matches!(json.get(name), Some(Json::Array(items)) if !items.is_empty())
}
