//! Matches the fields of a data file to the shared columns of its table, and checks that recipients can read their
//! types.

use super::Context;
use super::types::{Fit, fit};
use crate::error::Error;
use crate::geospatial::GeoType;
use crate::iceberg::fallbacks::NAME_MAPPING;
use crate::iceberg::footers::NameMapping;
use crate::iceberg::inventory::FileGroup;
use crate::iceberg::translate::newer_type;
use crate::matching::{Ambiguous, Basis, Key, Matcher, Rule, elements, nested_mapping};
use crate::variant::is_variant;
use arrow::datatypes::{DataType, Field, FieldRef};
use lakeport_iceberg_format::{Column, ColumnType, SimpleType, full_name};
use std::collections::HashMap;

/// The columns of the table's schema as a tree. A column is named by its index in `all`, and the top
/// level by `None`.
pub(super) struct Columns<'a> {
    pub(super) all: Vec<Column<'a>>,
    /// Whether recipients get a column.
    is_shared: Vec<bool>,
    /// Shared columns only; the top level comes last.
    children: Vec<Vec<usize>>,
    by_id: HashMap<i32, usize>,
}

impl<'a> Columns<'a> {
    pub(super) fn new(context: &Context<'a>) -> Self {
        let all = context.schema.columns();
        let mut is_shared = Vec::with_capacity(all.len());
        let mut children = vec![Vec::new(); all.len() + 1];
        for (at, column) in all.iter().enumerate() {
            let in_shared = column.parent.is_none_or(|parent| is_shared[parent]);
            is_shared.push(in_shared && context.shared.contains(&column.id));
            if is_shared[at] {
                children[column.parent.unwrap_or(all.len())].push(at);
            }
        }
        Self {
            by_id: all.iter().enumerate().map(|(at, c)| (c.id, at)).collect(),
            all,
            is_shared,
            children,
        }
    }

    pub(super) fn children(&self, parent: Option<usize>) -> &[usize] {
        &self.children[parent.unwrap_or(self.all.len())]
    }

    /// The shared columns that have a name of their own: all but list elements, map keys and map values.
    pub(super) fn named(&self) -> impl Iterator<Item = usize> {
        (0..self.all.len()).filter(|at| {
            let parent = self.all[*at].parent.map(|parent| self.all[parent].kind);
            self.is_shared[*at] && parent.is_none_or(|kind| kind == ColumnType::Struct)
        })
    }

    /// Whether recipients get a variant, a geometry or a geography.
    pub(super) fn has_newer_type(&self) -> bool {
        let mut shared = self.all.iter().zip(&self.is_shared).filter(|(_, is_shared)| **is_shared);
        shared
            .any(|(c, _)| matches!(c.kind, ColumnType::Simple(name) if newer_type(name).is_some()))
    }

    /// The full name of a column, with dots.
    pub(super) fn path(&self, at: usize) -> String {
        full_name(&self.all, at)
    }
}

/// The field of a file that holds a column.
#[derive(Clone, Copy)]
pub(super) struct Found<'a> {
    pub(super) field: &'a Field,
    /// Its position among its siblings in the file.
    pub(super) position: usize,
    /// Whether the field has the column's id, and was not found by name.
    pub(super) by_id: bool,
}

/// A field of a file that recipients must not take for a column.
pub(super) struct Extra<'a> {
    pub(super) parent: Option<usize>,
    pub(super) name: &'a str,
    /// Whether it is a column that the share leaves out, not a dropped or unknown one.
    pub(super) is_left_out: bool,
}

/// The files of a group, resolved against the table's schema.
pub(super) struct Resolved<'a> {
    pub(super) group: &'a FileGroup,
    /// For each column; `None` also for those that are not shared.
    pub(super) found: Vec<Option<Found<'a>>>,
    pub(super) extras: Vec<Extra<'a>>,
}

impl<'a> Resolved<'a> {
    /// Fails if the files have a column in a form that recipients misread under any Delta metadata.
    pub(super) fn new(
        context: &Context<'_>,
        columns: &Columns<'_>,
        group: &'a FileGroup,
    ) -> Result<Self, Error> {
        let mut resolver = Resolver {
            context,
            columns,
            file: Self { group, found: vec![None; columns.all.len()], extras: Vec::new() },
        };
        let mapping = context.fallbacks.mapping.as_ref();
        resolver.fields(None, &group.schema.fields, mapping)?;
        Ok(resolver.file)
    }

    /// Whether the files have the parent of a shared column, but not the column.
    pub(super) fn lacks(&self, columns: &Columns<'_>, at: usize) -> bool {
        let parent = columns.all[at].parent;
        columns.is_shared[at]
            && self.found[at].is_none()
            && parent.is_none_or(|parent| self.found[parent].is_some())
    }
}

struct Resolver<'a, 'b> {
    context: &'b Context<'b>,
    columns: &'b Columns<'b>,
    file: Resolved<'a>,
}

impl<'a> Resolver<'a, '_> {
    /// Resolves the fields of a struct, or those at the top level.
    fn fields(
        &mut self,
        parent: Option<usize>,
        fields: &'a [FieldRef],
        mapping: Option<&NameMapping>,
    ) -> Result<(), Error> {
        let context = self.context;
        let columns = self.columns;
        let shared = columns.children(parent);
        let keys = shared.iter().map(|at| &columns.all[*at]);
        let matcher = Matcher::new(keys.map(|column| Key::new(column.name, Some(column.id))));
        // With neither field ids nor a name mapping, the specification resolves nothing. A name is used
        // only if it is a current one that can't have meant another column.
        let is_unmapped = context.fallbacks.mapping.is_none() && !self.file.group.schema.has_ids;
        let fallback = &|name: &str| {
            let mut candidates = is_unmapped.then_some(&columns.all)?.iter();
            let column = candidates.find(|c| c.parent == parent && c.name == name)?;
            (!context.history.may_be_reused(column.id, name)).then_some(column.id)
        };
        let matches = matcher.match_fields(fields, Rule::Iceberg { mapping, fallback });
        let matches = matches.map_err(|twice| self.ambiguous(shared[twice.column], &twice))?;
        for (position, (field, matched)) in fields.iter().zip(matches.fields).enumerate() {
            let name = field.name().as_str();
            if let Some(column) = matched.column {
                let found = Found { field, position, by_id: matched.basis == Basis::FieldId };
                self.column(shared[column], found, nested_mapping(mapping, name))?;
            } else if is_unmapped && matched.id.is_none() {
                return Err(self.unmapped(name));
            } else {
                let at = matched.id.and_then(|id| columns.by_id.get(&id).copied());
                let is_left_out =
                    at.is_some_and(|at| columns.all[at].parent == parent && !columns.is_shared[at]);
                self.file.extras.push(Extra { parent, name, is_left_out });
            }
        }
        Ok(())
    }

    /// Records where a column is, checks its type, and resolves what is inside it.
    fn column(
        &mut self,
        at: usize,
        found: Found<'a>,
        mapping: Option<&NameMapping>,
    ) -> Result<(), Error> {
        self.file.found[at] = Some(found);
        let columns = self.columns;
        let field = found.field;
        let children = columns.children(Some(at));
        match (columns.all[at].kind, field.data_type()) {
            (ColumnType::Struct, DataType::Struct(fields)) => {
                self.fields(Some(at), fields, mapping)?;
                if children.iter().all(|at| self.file.found[*at].is_none()) {
                    return Err(self.context.remedies.rewrite(&format!(
                        "data file '{}' has none of the current fields of column '{}', so \
                         recipients would read it, and any list around it, as null",
                        self.file.group.example,
                        columns.path(at)
                    )));
                }
            }
            (ColumnType::List, DataType::List(_)) | (ColumnType::Map, DataType::Map(..)) => {
                let elements = children.iter().zip(elements(field.data_type(), mapping));
                for (position, (at, element)) in elements.enumerate() {
                    if let Some(id) = element.foreign_id(columns.all[*at].id) {
                        return Err(self.foreign_id(*at, id));
                    }
                    let found = Found { field: element.field, position, by_id: found.by_id };
                    self.column(*at, found, element.mapping)?;
                }
            }
            (ColumnType::Simple(name), DataType::Binary) if GeoType::parse(name).is_some() => {}
            (ColumnType::Simple(name), stored)
                if name.eq_ignore_ascii_case("variant") && is_variant(stored) => {}
            (ColumnType::Simple(name), stored) => match fit(SimpleType::parse(name), stored) {
                Fit::Misread => {
                    return Err(self.context.remedies.rewrite(&format!(
                        "data file '{}' stores the {name} column '{}' as {stored}, which recipients \
                         don't convert",
                        self.file.group.example,
                        columns.path(at)
                    )));
                }
                Fit::Incompatible => return Err(self.incompatible(at, stored)),
                Fit::Same | Fit::Cast { .. } | Fit::ParquetFormatOnly => {}
            },
            (_, stored) => return Err(self.incompatible(at, stored)),
        }
        Ok(())
    }

    fn unmapped(&self, name: &str) -> Error {
        Error::Unsupported {
            what: format!(
                "data file '{}' has no field ids and the table has no name mapping, so it is unknown \
                 which column its field '{name}' is; set the table property {NAME_MAPPING}",
                self.file.group.example,
            ),
        }
    }

    fn ambiguous(&self, at: usize, twice: &Ambiguous) -> Error {
        let remedy = match twice.basis {
            Basis::FieldId => "replace the file".to_owned(),
            _ => format!("map each to its own column in the table property {NAME_MAPPING}"),
        };
        let [first, second] = &twice.fields;
        Error::Unsupported {
            what: format!(
                "the fields '{first}' and '{second}' of data file '{}' both resolve to column '{}'; {remedy}",
                self.file.group.example,
                self.columns.path(at)
            ),
        }
    }

    fn foreign_id(&self, at: usize, id: i32) -> Error {
        Error::Unsupported {
            what: format!(
                "column '{}' has field id {id} in data file '{}' and {} in the table; replace the file",
                self.columns.path(at),
                self.file.group.example,
                self.columns.all[at].id
            ),
        }
    }

    fn incompatible(&self, at: usize, stored: &DataType) -> Error {
        let remedy = if self.file.found[at].is_some_and(|found| found.by_id) {
            String::new()
        } else {
            format!("take the field's name out of the table property {NAME_MAPPING}, or ")
        };
        Error::Unsupported {
            what: format!(
                "data file '{}' stores column '{}' as {stored}, which Iceberg can't promote to the \
                 column's type; {remedy}remove the file from the table and write its rows again",
                self.file.group.example,
                self.columns.path(at)
            ),
        }
    }
}
