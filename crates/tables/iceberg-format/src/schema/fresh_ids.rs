use crate::error::Error;
use crate::json::{FromJson, Json, Object};
use std::collections::HashMap;

/// Assigns fresh field ids to the schema of a new table, and remembers the old ones.
///
/// Ids count from 1: first all fields of a struct, then those nested in each. The reference implementation and
/// `PyIceberg` use the same order, and clients that compare their request with the response rely on it.
#[derive(Debug, Default)]
pub(crate) struct FreshIds {
    by_old: HashMap<i32, i32>,
    last: i32,
}

impl FreshIds {
    /// Reassigns the field ids of a valid schema, `identifier-field-ids` included.
    pub(crate) fn number(schema: &mut Object) -> Result<Self, Error> {
        let mut ids = Self::default();
        ids.fields(schema);
        ids.replace_all(schema, "identifier-field-ids")?;
        Ok(ids)
    }

    /// Replaces the source ids of a partition field or sort field.
    pub(crate) fn replace_sources(&self, field: &mut Object) -> Result<(), Error> {
        if let Some(old) = field.find("source-id")? {
            field.set("source-id", Json::int(self.new_id(old, "source-id")?));
        }
        self.replace_all(field, "source-ids")
    }

    fn replace_all(&self, object: &mut Object, name: &str) -> Result<(), Error> {
        if let Some(old) = object.find::<Vec<i32>>(name)? {
            let new = old.into_iter().map(|id| self.new_id(id, name).map(Json::int));
            object.set(name, Json::Array(new.collect::<Result<_, _>>()?));
        }
        Ok(())
    }

    fn new_id(&self, old: i32, name: &str) -> Result<i32, Error> {
        let new = self.by_old.get(&old).copied();
        new.ok_or_else(|| Error::invalid(name, format!("the schema has no column {old}")))
    }

    fn fields(&mut self, struct_type: &mut Object) {
        for field in struct_type.objects_mut("fields") {
            self.assign(field, "id");
        }
        for field in struct_type.objects_mut("fields") {
            self.nested(field, "type");
        }
    }

    fn nested(&mut self, owner: &mut Object, type_name: &str) {
        let nested = owner.get_mut(type_name).and_then(Json::as_object_mut);
        let Some(nested) = nested else { return };
        match nested.get("type").and_then(Json::as_str) {
            Some("struct") => self.fields(nested),
            Some("list") => {
                self.assign(nested, "element-id");
                self.nested(nested, "element");
            }
            Some("map") => {
                self.assign(nested, "key-id");
                self.assign(nested, "value-id");
                self.nested(nested, "key");
                self.nested(nested, "value");
            }
            _ => {}
        }
    }

    fn assign(&mut self, object: &mut Object, name: &str) {
        if let Some(old) = object.get(name).and_then(i32::from_json) {
            self.last += 1;
            self.by_old.insert(old, self.last);
            object.set(name, Json::int(self.last));
        }
    }
}
