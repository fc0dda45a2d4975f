//! Adds the hidden columns of data files to the name mapping.
//!
//! Files have columns that the table's schema lacks: those of row tracking, dropped ones, and `_change_type`. Unless every
//! field of a file has an id, `PyIceberg` finds all of them by the name mapping, and fails at one that is not there.

use arrow::datatypes::{DataType, FieldRef};
use lakeport_table_read::delta_schema::{Field, Kind};
use lakeport_table_read::matching::{children, elements, field_id};
use lakeport_table_read::{CurrentColumns, Error, LeafUse, TableSnapshot};
use lakeport_table_write::ROW_TRACKING_COLUMNS;
use parquet::arrow::{ProjectionMask, parquet_to_arrow_schema_by_columns};
use parquet::schema::types::SchemaDescriptor;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use std::collections::{BTreeSet, HashMap, HashSet};

/// The first field id of hidden columns: far above those of tables, and below those that Iceberg reserves.
const FIRST_ID: i64 = 2_000_000_000;
/// Most bytes in the paths of hidden columns. Every load of the table returns them.
const PATH_BYTES_MAX: usize = 1 << 20;

/// The paths of hidden columns and of all fields in them.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) struct HiddenColumns {
    paths: BTreeSet<Vec<String>>,
    n_bytes: usize,
}

fn unsupported(what: String) -> Error {
    Error::Unsupported { what }
}

fn child_path(parent: &[String], name: &str) -> Vec<String> {
    parent.iter().cloned().chain([name.to_owned()]).collect()
}

/// Lists the path and the field id of each entry of a name mapping.
fn entries(mapping: &Value, parent: &[String]) -> Vec<(Vec<String>, Option<i64>)> {
    let mut all = Vec::new();
    for entry in mapping.as_array().into_iter().flatten() {
        let path = child_path(parent, entry["names"][0].as_str().unwrap_or_default());
        all.extend(entries(&entry["fields"], &path));
        all.push((path, entry["field-id"].as_i64()));
    }
    all
}

fn all_have_ids(fields: &[FieldRef]) -> bool {
    fields
        .iter()
        .all(|field| field_id(field).is_some() && all_have_ids(children(field.data_type())))
}

impl HiddenColumns {
    /// Those that a table's properties announce. An incremental scan may find them in files that this version lacks.
    pub(super) fn announced(table: &TableSnapshot, columns: &[Field]) -> Result<Self, Error> {
        let change_type = table.is_on("delta.enableChangeDataFeed").then_some("_change_type");
        let names = ROW_TRACKING_COLUMNS.map(|property| table.property(property));
        let mut hidden = Self::default();
        for name in names.into_iter().flatten().chain(change_type) {
            if !columns.iter().any(|column| column.physical.eq_ignore_ascii_case(name)) {
                hidden.insert(vec![name.to_owned()])?;
            }
        }
        Ok(hidden)
    }

    /// Adds those of a name mapping that [`Self::extend_mapping`] has made.
    pub(super) fn add_mapping(&mut self, mapping: &str) -> Result<(), Error> {
        let all = entries(&serde_json::from_str(mapping).unwrap_or_default(), &[]).into_iter();
        all.filter(|(_, id)| *id >= Some(FIRST_ID)).try_for_each(|(path, _)| self.insert(path))
    }

    pub(super) fn merge(&mut self, other: &Self) -> Result<(), Error> {
        other.paths.iter().try_for_each(|path| self.insert(path.clone()))
    }

    pub(super) fn memory(&self) -> usize {
        self.n_bytes + 64 * self.paths.len()
    }

    /// Encodes the paths for the header of a manifest.
    pub(super) fn to_json(&self) -> String {
        json!(self.paths).to_string()
    }

    pub(super) fn from_json(json: &[u8]) -> Option<Self> {
        let paths: Vec<Vec<String>> = serde_json::from_slice(json).ok()?;
        let mut hidden = Self::default();
        paths.into_iter().try_for_each(|path| hidden.insert(path)).ok()?;
        Some(hidden)
    }

    /// Finds those of a data file whose types fit the table's `columns`. With `trimmed_to`, clients get a splice without the
    /// dropped ones.
    pub(super) fn of_file(
        columns: &[Field],
        file: &SchemaDescriptor,
        trimmed_to: Option<&CurrentColumns>,
    ) -> Result<Self, Error> {
        let schema_of = |leaves| {
            parquet_to_arrow_schema_by_columns(file, leaves, None).map_err(|error| {
                unsupported(format!("the schema of some files can't be read: {error}"))
            })
        };
        let mut schema = schema_of(ProjectionMask::all())?;
        if let Some(current) = trimmed_to {
            let uses = current.leaves(schema.fields())?;
            let is_kept = |leaf: &usize| uses.get(*leaf) != Some(&LeafUse::Dropped);
            let kept = (0..file.num_columns()).filter(is_kept);
            schema = schema_of(ProjectionMask::leaves(file, kept))?;
        }
        let mut hidden = Self::default();
        if !all_have_ids(schema.fields()) {
            hidden.add_children(columns, &DataType::Struct(schema.fields), &[])?;
        }
        Ok(hidden)
    }

    fn add_children(
        &mut self,
        columns: &[Field],
        stored: &DataType,
        parent: &[String],
    ) -> Result<(), Error> {
        let fields: Vec<(&str, &FieldRef)> = match stored {
            DataType::Struct(fields) => fields.iter().map(|f| (f.name().as_str(), f)).collect(),
            other => elements(other, None).map(|element| (element.role, element.field)).collect(),
        };
        let by_name: HashMap<&str, &Field> =
            columns.iter().map(|c| (c.physical.as_str(), c)).collect();
        for (name, field) in fields {
            let column = by_name.get(name).copied();
            let id = field_id(field);
            let misread = match column {
                Some(column) => (column.id != id).then_some(column),
                None => columns.iter().find(|column| column.id == id),
            };
            if let Some(column) = misread.filter(|_| id.is_some()) {
                return Err(unsupported(format!(
                    "column '{}' would be read wrongly: some files have field ids for only some columns, and names that differ from the table's",
                    column.name
                )));
            }
            match column {
                Some(Field { kind: Kind::Primitive(_) | Kind::Variant(_), .. }) => continue,
                Some(_) => {}
                None => self.insert(child_path(parent, name))?,
            }
            let inner = column.map(Field::children).unwrap_or_default();
            self.add_children(inner, field.data_type(), &child_path(parent, name))?;
        }
        Ok(())
    }

    fn insert(&mut self, path: Vec<String>) -> Result<(), Error> {
        let n_bytes: usize = path.iter().map(|name| name.len() + 1).sum();
        if self.paths.insert(path) {
            self.n_bytes += n_bytes;
        }
        if self.n_bytes > PATH_BYTES_MAX {
            Err(unsupported(
                "its files have too many columns that are not in its schema".to_owned(),
            ))
        } else {
            Ok(())
        }
    }

    /// Adds them to the name mapping of the table's columns. The result does not depend on the order of the files.
    pub(super) fn extend_mapping(&self, mapping: &str) -> Result<String, Error> {
        let mut root =
            json!({ "fields": serde_json::from_str::<Value>(mapping).unwrap_or_default() });
        let (mut names, ids): (HashSet<_>, HashSet<_>) = entries(&root["fields"], &[])
            .into_iter()
            .map(|(path, id)| (path.join("."), id))
            .unzip();
        let unused_ids = (FIRST_ID..).filter(|id| !ids.contains(&Some(*id)));
        for (path, id) in self.paths.iter().zip(unused_ids) {
            // Java rejects a mapping in which two fields have the same dotted name.
            if !names.insert(path.join(".")) || add_entry(&mut root, path, id).is_none() {
                return Err(unsupported(format!(
                    "some files have a column '{}' that is not in its schema, and whose name is ambiguous in Iceberg",
                    path.join(".")
                )));
            }
        }
        Ok(root["fields"].to_string())
    }
}

/// `None` if the mapping lacks the field's parent.
fn add_entry(parent: &mut Value, path: &[String], id: i64) -> Option<()> {
    let fields =
        parent.as_object_mut()?.entry("fields").or_insert_with(|| json!([])).as_array_mut()?;
    let (name, rest) = path.split_first()?;
    if rest.is_empty() {
        fields.push(json!({ "field-id": id, "names": [name] }));
        return Some(());
    }
    add_entry(fields.iter_mut().rfind(|field| field["names"][0] == *name)?, rest, id)
}

#[cfg(test)]
mod tests {
    use super::*;
    use lakeport_table_write::iceberg_schema::mapping_json;
    use parquet::schema::parser::parse_message_type;
    use std::sync::Arc;

    /// The dotted names in the mapping of the table `s: struct<n: long>` with one file.
    fn names(file: &str) -> Result<String, Error> {
        let inner = Field { id: Some(2), ..Field::primitive("n", "long") };
        let column =
            Field { id: Some(1), kind: Kind::Struct(vec![inner]), ..Field::primitive("s", "") };
        let own = json!([mapping_json(&column)]).to_string();
        let file = parse_message_type(&format!("message m {{ {file} }}")).unwrap();
        let hidden =
            HiddenColumns::of_file(&[column], &SchemaDescriptor::new(Arc::new(file)), None)?;
        assert_eq!(HiddenColumns::from_json(hidden.to_json().as_bytes()).as_ref(), Some(&hidden));
        let mut later = HiddenColumns::default();
        let mapping = hidden.extend_mapping(&own)?;
        later.add_mapping(&mapping)?;
        assert_eq!(later.extend_mapping(&own)?, mapping);
        let all = entries(&serde_json::from_str(&mapping).unwrap(), &[]);
        Ok(all.iter().map(|(path, _)| path.join(".")).collect::<Vec<_>>().join(" "))
    }

    #[test]
    fn hidden_columns_are_mapped_at_any_depth() {
        let list = "optional group l (LIST) { repeated group list { optional int64 item; } }";
        for (file, expected) in [
            ("optional group s { optional int64 n; optional int64 x; }", "s.n s.x s"),
            (list, "s.n s l.element l"),
            ("optional int64 dropped = 3;", "s.n s"),
            ("optional int64 dropped = 3; optional int64 row;", "s.n s dropped row"),
        ] {
            assert_eq!(names(file).unwrap(), expected, "{file}");
        }
    }

    #[test]
    fn a_column_is_never_taken_for_a_hidden_one() {
        for (file, words) in [
            (
                "optional group s = 1 { optional int64 old = 2; } optional int64 row;",
                "'n' would be",
            ),
            ("optional group s = 1 { optional int64 n = 7; } optional int64 row;", "'n' would be"),
            ("optional int64 s.n;", "ambiguous"),
        ] {
            let refusal = names(file).unwrap_err().to_string();
            assert!(refusal.contains(words), "{file}: {refusal}");
        }
    }
}
