//! Accounts for every column of a data file, at any depth.
//!
//! A column is accounted for when it is a current column of the table, a dropped one, or one that the name mapping lists
//! without a field id. Any other column would be lost by a rewrite, so its file is refused.

use super::mode::RewriteMode;
use super::table_columns::TableColumns;
use super::target::{unsupported, with_id};
use arrow::datatypes::{DataType, FieldRef, Fields};
use lakeport_table_read::Error;
use lakeport_table_read::low_level::{NAME_MAPPING, NameMapping};
use lakeport_table_read::matching::{
    Basis, Element, FieldMatch, Matcher, Rule, elements, field_id, has_field_ids, nested_mapping,
};
use std::collections::HashSet;
use std::sync::Arc;

/// Field ids above this one are reserved for metadata columns such as `_row_id`.
const TABLE_ID_MAX: i32 = 2_147_483_447;

pub(super) struct Identified {
    /// As in the file. Each struct field has its id in the table, or none if it is discarded.
    pub(super) fields: Fields,
    /// Columns that have no field id in the file.
    pub(super) by_name: HashSet<i32>,
}

/// A struct in a file, or its top level.
#[derive(Clone, Copy)]
struct Level<'a> {
    parent: Option<i32>,
    /// Empty, or ends with a dot.
    path: &'a str,
    mapping: Option<&'a NameMapping>,
    /// Nothing in a dropped struct is kept, but equality deletes may still compare its fields.
    is_dropped: bool,
}

/// What becomes of a file with a column that can't be accounted for.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum UnknownColumns {
    Refused,
    /// It is read without the column.
    Ignored {
        /// Whether the table knows all earlier names, so that a name can't be that of a dropped column.
        has_all_schemas: bool,
    },
}

struct Identifier<'a> {
    columns: &'a TableColumns,
    unknown: UnknownColumns,
    mode: RewriteMode,
    /// Whether a field that neither has an id nor is in the name mapping is matched by the names that columns have had.
    uses_history: bool,
    by_name: HashSet<i32>,
}

/// Fails with [`Error::Unsupported`], which names a column that can't be accounted for and the
/// remedy.
pub(super) fn identify(
    fields: &Fields,
    columns: &TableColumns,
    mapping: Option<&NameMapping>,
    mode: RewriteMode,
    unknown: UnknownColumns,
) -> Result<Identified, Error> {
    let mut identifier = Identifier {
        columns,
        unknown,
        mode,
        // Iceberg readers ignore such a field, and so do recipients, unless nothing else identifies any field.
        uses_history: unknown == UnknownColumns::Refused
            || (mapping.is_none() && !has_field_ids(fields)),
        by_name: HashSet::new(),
    };
    let top = Level { parent: None, path: "", mapping, is_dropped: false };
    Ok(Identified { fields: identifier.fields(fields, top)?, by_name: identifier.by_name })
}

impl Identifier<'_> {
    fn fields(&mut self, fields: &Fields, level: Level<'_>) -> Result<Fields, Error> {
        let columns = self.columns;
        let uses_history = self.uses_history;
        let outer = level.path;
        let rule = Rule::Iceberg {
            mapping: level.mapping,
            fallback: &|name| uses_history.then(|| columns.only_named(level.parent, name))?,
        };
        let twice = |first: &str, second: &str| Error::Unsupported {
            what: format!(
                "columns '{outer}{first}' and '{outer}{second}' both resolve to the same field id; correct the table \
                 property {NAME_MAPPING}, or replace the file"
            ),
        };
        let matches = Matcher::new(columns.children(level.parent)).match_fields(fields, rule);
        let matches = matches.map_err(|both| twice(&both.fields[0], &both.fields[1]))?;
        let mut identified = Vec::with_capacity(fields.len());
        for (field, matched) in fields.iter().zip(matches.fields) {
            let name = field.name().as_str();
            let path = format!("{outer}{name}");
            match matched.shadowed_by {
                Some(other) if self.unknown == UnknownColumns::Refused => {
                    return Err(twice(fields[other].name(), name));
                }
                None if !level.is_dropped => self.check(matched, &path, level.parent)?,
                _ => {}
            }
            let Some(id) = matched.id.filter(|_| matched.shadowed_by.is_none()) else {
                identified.push(Arc::clone(field));
                continue;
            };
            if matched.basis != Basis::FieldId {
                self.by_name.insert(id);
            }
            let inner = Level {
                parent: Some(id),
                path: &format!("{path}."),
                mapping: nested_mapping(level.mapping, name),
                is_dropped: level.is_dropped || matched.column.is_none(),
            };
            let kind = self.nested(field.data_type(), inner)?;
            let field = field.as_ref().clone().with_data_type(kind);
            identified.push(Arc::new(with_id(field, id)));
        }
        Ok(identified.into())
    }

    /// Refuses a field whose values would be lost or moved without an explicit request.
    fn check(&self, matched: FieldMatch, path: &str, parent: Option<i32>) -> Result<(), Error> {
        let problem = || {
            format!(
                "column '{path}' has no field id and is not in the table property {NAME_MAPPING}"
            )
        };
        let Some(id) = matched.id else {
            if matched.basis != Basis::Unknown || self.unknown != UnknownColumns::Refused {
                return Ok(());
            }
            return unsupported(format!(
                "{}; list it there with the field-id of a table column to keep its values, or without a field-id to \
                 discard them",
                problem()
            ));
        };
        let may_be_reused = self.unknown == UnknownColumns::Ignored { has_all_schemas: false };
        // Engines disagree on whether such a column is the table's.
        let needs_request = match matched.basis {
            Basis::Case => self.mode == RewriteMode::Compact,
            Basis::Fallback => self.mode == RewriteMode::Compact || may_be_reused,
            _ => false,
        };
        if let Some(column) = self.columns.path(id).filter(|_| needs_request) {
            return unsupported(format!(
                "{}; to keep its values as column '{column}', add the name to field-id {id} there, or run \
                 `lakeport table maintenance run` with --rewrite-all",
                problem()
            ));
        }
        let remedy = "replace the file with one that an engine writes through the table";
        if self.unknown == UnknownColumns::Refused
            && id <= TABLE_ID_MAX
            && !self.columns.is_assigned(id)
        {
            return unsupported(format!(
                "column '{path}' has field id {id}, which the table has never assigned; {remedy}"
            ));
        }
        if self.columns.is_elsewhere(id, parent) {
            let column = self.columns.path(id).unwrap_or_default();
            return unsupported(format!(
                "column '{path}' has field id {id}, which belongs to '{column}' in the table; {remedy}"
            ));
        }
        Ok(())
    }

    fn nested(&mut self, kind: &DataType, level: Level<'_>) -> Result<DataType, Error> {
        // The fields of a variant are its encoding.
        if level.parent.is_some_and(|id| self.columns.is_simple(id)) {
            return Ok(kind.clone());
        }
        let elements = elements(kind, level.mapping).map(|element| self.element(element, level));
        let elements: Fields = elements.collect::<Result<_, _>>()?;
        Ok(match (kind, &elements[..]) {
            (DataType::Struct(fields), _) => DataType::Struct(self.fields(fields, level)?),
            (DataType::List(_), [element]) => DataType::List(Arc::clone(element)),
            (DataType::Map(entries, is_sorted), [_, _]) => {
                let entries =
                    entries.as_ref().clone().with_data_type(DataType::Struct(elements.clone()));
                DataType::Map(Arc::new(entries), *is_sorted)
            }
            _ => kind.clone(),
        })
    }

    fn element(&mut self, element: Element<'_, '_>, level: Level<'_>) -> Result<FieldRef, Error> {
        let Element { role, field, mapping } = element;
        let column = self.columns.children(level.parent).find(|c| c.name == role);
        let Some(id) = column.and_then(|column| column.id) else {
            return Ok(Arc::clone(field));
        };
        let path = format!("{}{role}", level.path);
        if let Some(found) = element.foreign_id(id) {
            return unsupported(format!(
                "column '{path}' has field id {found} in the file and {id} in the table; replace the file with one \
                 that an engine writes through the table"
            ));
        }
        let inner = Level {
            parent: Some(id),
            path: &format!("{path}."),
            mapping,
            is_dropped: level.is_dropped,
        };
        let kind = self.nested(field.data_type(), inner)?;
        Ok(Arc::new(field.as_ref().clone().with_data_type(kind)))
    }
}

impl Identified {
    /// A name mapping that gives other readers of the file the same ids.
    pub(super) fn mapping(&self) -> NameMapping {
        mapping_of(&self.fields)
    }
}

fn mapping_of(fields: &Fields) -> NameMapping {
    let entries = fields.iter().map(|field| {
        let inner = match field.data_type() {
            DataType::Struct(fields) => mapping_of(fields),
            _ => NameMapping::default(),
        };
        (field.name().as_str(), field_id(field), inner)
    });
    NameMapping::of_entries(entries)
}

#[cfg(test)]
mod tests {
    use super::*;
    use arrow::datatypes::Field;
    use lakeport_iceberg_format::TableMetadata;
    use serde_json::json;

    const COMPACT: Policy = (RewriteMode::Compact, UnknownColumns::Refused);
    const ALL: RewriteMode = RewriteMode::All { truncates_timestamps: true };

    /// The ids that the fields of a file get in a table with the columns `a` and `b`, whose mapping lists only `a`.
    type Policy = (RewriteMode, UnknownColumns);

    fn ids(file: &[(&str, Option<i32>)], policy: Policy) -> Result<Vec<Option<i32>>, String> {
        let column = |id: i32, name: &str| json!({"id": id, "name": name, "required": false, "type": "long"});
        let table = json!({
            "format-version": 1, "location": "s3://b/t", "last-updated-ms": 0, "last-column-id": 2,
            "table-uuid": "00000000-0000-0000-0000-000000000001", "partition-spec": [],
            "schema": {"type": "struct", "fields": [column(1, "a"), column(2, "b")]},
        });
        let table = TableMetadata::parse(table.to_string().as_bytes()).unwrap();
        let columns = TableColumns::new(&table, table.current_schema());
        let mapping = NameMapping::of_entries([("a", Some(1), NameMapping::default())].into_iter());
        let fields = file.iter().map(|(name, id)| {
            id.iter().copied().fold(Field::new(*name, DataType::Int64, true), with_id)
        });
        let found = identify(&fields.collect(), &columns, Some(&mapping), policy.0, policy.1)
            .map_err(|e| e.to_string())?;
        Ok(found.fields.iter().map(|field| field_id(field)).collect())
    }

    fn sharing(has_all_schemas: bool) -> Policy {
        (ALL, UnknownColumns::Ignored { has_all_schemas })
    }

    #[test]
    fn only_a_full_rewrite_keeps_a_field_that_the_mapping_lacks() {
        let file = [("a", None), ("b", None)];
        assert_eq!(ids(&file, sharing(true)), Ok(vec![Some(1), None]));
        assert_eq!(ids(&file, (ALL, UnknownColumns::Refused)), Ok(vec![Some(1), Some(2)]));
        assert!(ids(&file, COMPACT).unwrap_err().contains("field-id 2"));
    }

    #[test]
    fn a_field_id_wins_over_the_mapping_but_compaction_loses_no_field() {
        let file = [("a", None), ("x", Some(1))];
        assert_eq!(ids(&file, sharing(true)), Ok(vec![None, Some(1)]));
        assert!(ids(&file, COMPACT).unwrap_err().contains("'x' and 'a'"));
    }

    #[test]
    fn a_mapped_name_in_another_case_needs_no_schema_history() {
        assert_eq!(ids(&[("A", None)], sharing(false)), Ok(vec![Some(1)]));
        assert!(ids(&[("A", None)], COMPACT).unwrap_err().contains("field-id 1"));
    }
}
