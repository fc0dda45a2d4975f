//! The table property that lists the types which converted columns have had.
//!
//! A share's rules are bound to the identity and type of their columns. This record lets them
//! follow a conversion, in the same commit. The catalog uses it to refuse files that have a column
//! under a former field id. See `docs/internals/formats/table-corrections.md`.

use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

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
    pub const PROPERTY: &str = "lakeport.conversions";

    /// An invalid property records nothing.
    pub fn of(properties: &BTreeMap<String, String>) -> Self {
        let parsed =
            properties.get(Self::PROPERTY).and_then(|text| serde_json::from_str(text).ok());
        Self(parsed.unwrap_or_default())
    }

    /// All forms of the column that has had this one.
    pub fn forms(&self, form: &ColumnForm) -> &[ColumnForm] {
        let found = self.0.iter().rfind(|forms| forms.iter().any(|one| one.is(form)));
        found.map_or(&[], Vec::as_slice)
    }

    /// Maps each field id that conversions have replaced to the id that its column has now. A column
    /// can be in several lists, which then have an id in common. Dropped columns are left out.
    pub fn replaced_ids(&self, is_current: impl Fn(i32) -> bool) -> BTreeMap<i32, i32> {
        let mut linked: BTreeMap<i32, Vec<i32>> = BTreeMap::new();
        for pair in self.0.iter().flat_map(|forms| forms.windows(2)) {
            if let Some((before, after)) = pair[0].id.zip(pair[1].id) {
                linked.entry(before).or_default().push(after);
                linked.entry(after).or_default().push(before);
            }
        }
        let mut replaced = BTreeMap::new();
        for current in linked.keys().copied().filter(|id| is_current(*id)) {
            let mut pending = vec![current];
            while let Some(id) = pending.pop() {
                for other in &linked[&id] {
                    if !is_current(*other) && !replaced.contains_key(other) {
                        replaced.insert(*other, current);
                        pending.push(*other);
                    }
                }
            }
        }
        replaced
    }

    /// A column that an engine has changed since its last conversion starts a new list.
    pub fn add(&mut self, before: ColumnForm, after: ColumnForm) {
        let is_latest = |forms: &&mut Vec<ColumnForm>| {
            forms.last().is_some_and(|last| last.is_of_column(&before))
        };
        match self.0.iter_mut().rfind(is_latest) {
            Some(forms) if forms.last().is_some_and(|last| last.is(&before)) => forms.push(after),
            _ => self.0.push(vec![before, after]),
        }
    }

    pub fn store(&self, properties: &mut BTreeMap<String, String>) {
        if !self.0.is_empty() {
            properties.insert(Self::PROPERTY.to_owned(), serde_json::json!(self.0).to_string());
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
        let mut properties = BTreeMap::from([(Conversions::PROPERTY.to_owned(), golden)]);
        let mut all = Conversions::of(&properties);
        all.add(form(3, "double"), form(4, "string"));
        all.add(form(5, "string"), form(6, "date"));
        all.store(&mut properties);
        let all = Conversions::of(&properties);
        let expected = [form(2, "long"), form(3, "double"), form(4, "string")];
        assert_eq!(all.forms(&form(4, "string")), expected);
        assert_eq!(all.forms(&form(6, "date")), [form(5, "string"), form(6, "date")]);
        assert!(all.forms(&form(2, "double")).is_empty());
        // After a restore to id 2, the column is converted again.
        let mut all = all;
        all.add(form(2, "long"), form(7, "string"));
        assert_eq!(all.replaced_ids(|id| id == 7), BTreeMap::from([(2, 7), (3, 7), (4, 7)]));
        assert_eq!(all.replaced_ids(|id| id == 5), BTreeMap::from([(6, 5)]));
    }
}
