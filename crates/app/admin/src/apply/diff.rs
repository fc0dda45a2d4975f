//! The differences that a configuration makes, for people to review.

use lakeport_admin_api::ConfigChange;
use lakeport_diagnostics::Warning;
use serde::Serialize;
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};

#[derive(Default)]
pub(super) struct Diff {
    pub(super) changes: Vec<ConfigChange>,
    pub(super) notes: Vec<String>,
    pub(super) warnings: Vec<Warning>,
    pub(super) widens: Vec<String>,
    /// What must be confirmed.
    pub(super) consequences: Vec<String>,
}

impl Diff {
    pub(super) fn create(&mut self, object: &str, name: &str, new: &impl Serialize) {
        let details = fields(new).into_iter().map(|(field, value)| format!("{field}: {value}"));
        self.push("create", object, name, details.collect());
    }

    pub(super) fn update<T: Serialize>(&mut self, object: &str, name: &str, old: &T, new: &T) {
        let old = fields(old);
        let new = fields(new);
        let text =
            |value: Option<&Value>| value.map_or_else(|| "(none)".to_owned(), Value::to_string);
        let all: BTreeSet<&String> = old.keys().chain(new.keys()).collect();
        let changed = all.into_iter().filter(|field| old.get(*field) != new.get(*field));
        let details = changed
            .map(|field| format!("{field}: {} -> {}", text(old.get(field)), text(new.get(field))));
        self.push("update", object, name, details.collect());
    }

    /// Records a schema that is new, or whose description changes.
    pub(super) fn describe(&mut self, object: &str, name: &str, old: Option<&str>, new: &str) {
        let described = |text: &str| json!({ "description": text });
        match old {
            None => self.create(object, name, &described(new)),
            Some(old) if old != new => self.update(object, name, &described(old), &described(new)),
            Some(_) => {}
        }
    }

    pub(super) fn remove(&mut self, object: &str, name: &str) {
        self.push("remove", object, name, Vec::new());
    }

    fn push(&mut self, action: &str, object: &str, name: &str, details: Vec<String>) {
        self.changes.push(ConfigChange {
            action: action.to_owned(),
            object: object.to_owned(),
            name: name.to_owned(),
            details,
        });
    }
}

/// The fields that have a value, without the name. Those of nested objects are joined by dots.
fn fields(value: &impl Serialize) -> BTreeMap<String, Value> {
    fn add(prefix: &str, value: Value, all: &mut BTreeMap<String, Value>) {
        match value {
            Value::Object(object) => {
                for (key, value) in object {
                    add(&format!("{prefix}{key}."), value, all);
                }
            }
            Value::Null => {}
            Value::String(text) if text.is_empty() => {}
            Value::Array(items) if items.is_empty() => {}
            value => drop(all.insert(prefix.trim_end_matches('.').to_owned(), value)),
        }
    }
    let mut all = BTreeMap::new();
    add("", serde_json::to_value(value).unwrap_or_default(), &mut all);
    all.remove("name");
    all
}
