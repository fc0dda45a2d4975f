//! The table property that lists the types which converted columns have had.
//!
//! A share's rules are bound to the identity and type of their columns. This record lets them
//! follow a conversion, in the same commit. See `docs/internals/formats/table-corrections.md`.

use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

const PROPERTY: &str = "lakeport.conversions";

/// A top-level column between two conversions.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ColumnForm {
    pub name: String,
    /// Its field id in an Iceberg table.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub id: Option<i32>,
    /// As a Delta schema names it.
    #[serde(rename = "type")]
    pub type_name: String,
}

/// For each converted column, its forms from the oldest to the newest.
#[derive(Debug, Default)]
pub struct Conversions(Vec<Vec<ColumnForm>>);

impl ColumnForm {
    /// An Iceberg column may have been renamed in between.
    pub fn is(&self, other: &Self) -> bool {
        self.is_of_column(other) && self.type_name == other.type_name
    }

    fn is_of_column(&self, other: &Self) -> bool {
        self.id == other.id && (self.id.is_some() || self.name == other.name)
    }
}

impl Conversions {
    /// An invalid property records nothing.
    pub fn of(properties: &BTreeMap<String, String>) -> Self {
        let parsed = properties.get(PROPERTY).and_then(|text| serde_json::from_str(text).ok());
        Self(parsed.unwrap_or_default())
    }

    /// All forms of the column that has had this one.
    pub fn forms(&self, form: &ColumnForm) -> &[ColumnForm] {
        let found = self.0.iter().rfind(|forms| forms.iter().any(|one| one.is(form)));
        found.map_or(&[], Vec::as_slice)
    }

    /// A column that an engine has changed since its last conversion starts a new list.
    pub(crate) fn add(&mut self, before: ColumnForm, after: ColumnForm) {
        let is_latest = |forms: &&mut Vec<ColumnForm>| {
            forms.last().is_some_and(|last| last.is_of_column(&before))
        };
        match self.0.iter_mut().rfind(is_latest) {
            Some(forms) if forms.last().is_some_and(|last| last.is(&before)) => forms.push(after),
            _ => self.0.push(vec![before, after]),
        }
    }

    pub(crate) fn store(&self, properties: &mut BTreeMap<String, String>) {
        if !self.0.is_empty() {
            properties.insert(PROPERTY.to_owned(), serde_json::json!(self.0).to_string());
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_list_ends_where_an_engine_replaced_the_column() {
        let form = |id, type_name: &str| ColumnForm {
            name: "amount".to_owned(),
            id: Some(id),
            type_name: type_name.to_owned(),
        };
        let golden = include_str!("../tests/data/v1/conversions.json").to_owned();
        let mut properties = BTreeMap::from([(PROPERTY.to_owned(), golden)]);
        let mut all = Conversions::of(&properties);
        all.add(form(3, "double"), form(4, "string"));
        all.add(form(5, "string"), form(6, "date"));
        all.store(&mut properties);
        let all = Conversions::of(&properties);
        let expected = [form(2, "long"), form(3, "double"), form(4, "string")];
        assert_eq!(all.forms(&form(4, "string")), expected);
        assert_eq!(all.forms(&form(6, "date")), [form(5, "string"), form(6, "date")]);
        assert!(all.forms(&form(2, "double")).is_empty());
    }
}
