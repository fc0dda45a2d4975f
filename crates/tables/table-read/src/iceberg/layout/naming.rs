//! Chooses the column mapping mode and the physical names.
//!
//! The choice must hold for all of these ways to find a column:
//!
//! | client | without column mapping | mode `name` | mode `id` |
//! | --- | --- | --- | --- |
//! | Python, parquet format | top-level name in any case; structs as they are in the file | refused | refused |
//! | delta-kernel (Python, delta format) | exact name | field id, else exact physical name | the same |
//! | Spark | name in any case | physical name in any case | field id; fails on a file without ids |
//!
//! Spark also pushes filters into files by physical name, so no physical name may be that of another
//! field in any file, even in mode `id`.

use super::Context;
use super::partitions::PartitionColumns;
use super::resolve::{Columns, Resolved};
use crate::error::Error;
use std::collections::HashMap;

/// How recipients find the columns in files.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Naming {
    /// By their current names. Every client can do that.
    #[default]
    Plain,
    /// By field id.
    ById,
    /// By the one name that all files have for them.
    ByName,
}

#[derive(Default)]
pub(super) struct Names {
    pub(super) naming: Naming,
    /// By column id.
    pub(super) physical: HashMap<i32, String>,
    /// Why clients that only know the parquet format can't read the table.
    pub(super) warning: Option<String>,
}

/// Fails if some file lacks field ids, and the files disagree about a name.
pub(super) fn choose(
    context: &Context<'_>,
    columns: &Columns<'_>,
    files: &[Resolved<'_>],
    partitions: &PartitionColumns,
) -> Result<Names, Error> {
    let mut used = UsedNames::new(columns, files);
    let Some(reason) = why_not_plain(columns, files, &used) else {
        return Ok(Names::default());
    };
    // With column mapping, no client looks for a partition column in files.
    let is_read = |at: &usize| !partitions.contains(columns.all[*at].id);
    let without_ids = files.iter().find(|file| {
        let mut found = columns.named().filter(is_read).map(|at| file.found[at]);
        !file.group.schema.has_ids || found.any(|found| found.is_some_and(|found| !found.by_id))
    });
    let mut physical = HashMap::new();
    for at in columns.named() {
        let in_files = match without_ids.filter(|_| is_read(&at)) {
            None => None,
            Some(file) => name_in_files(columns, files, &used, at).map_err(|conflict| {
                let file = &file.group.example;
                let problem = format!(
                    "{conflict}, and recipients must find columns by name because '{file}' has no \
                     field ids"
                );
                context.remedies.rewrite(&problem)
            })?,
        };
        let id = columns.all[at].id;
        let name = match in_files {
            Some(name) => name.to_owned(),
            None => used.reserve(columns, at, context.history.physical(id)),
        };
        physical.insert(id, name);
    }
    let warning = format!("clients that only know the parquet format can't read it: {reason}");
    Ok(Names {
        naming: without_ids.map_or(Naming::ById, |_| Naming::ByName),
        physical,
        warning: Some(context.remedies.with_rewrite(&warning)),
    })
}

fn why_not_plain(
    columns: &Columns<'_>,
    files: &[Resolved<'_>],
    used: &UsedNames<'_>,
) -> Option<String> {
    let other_fields = |file: &Resolved<'_>, parent: usize| {
        let uri = &file.group.example;
        let path = columns.path(parent);
        format!("column '{path}' has other fields in data file '{uri}'")
    };
    for at in columns.named() {
        let column = &columns.all[at];
        if let Some(conflict) = used.conflict(columns, at, column.name) {
            return Some(conflict);
        }
        for file in files {
            if let Some(found) = file.found[at]
                && found.field.name() != column.name
            {
                return Some(named(columns, at, found.field.name(), file));
            }
            // In the parquet format, the Python client discards the index and fills in nulls.
            let index = &file.group.schema.pandas_index;
            if column.parent.is_none() && index.iter().any(|name| name == column.name) {
                let name = column.name;
                let uri = &file.group.example;
                return Some(format!("column '{name}' is a pandas index in data file '{uri}'"));
            }
            if let Some(parent) = column.parent.filter(|_| file.lacks(columns, at)) {
                return Some(other_fields(file, parent));
            }
        }
    }
    files.iter().find_map(|file| {
        let mut dropped = file.extras.iter().filter(|extra| !extra.is_left_out);
        Some(other_fields(file, dropped.find_map(|extra| extra.parent)?))
    })
}

/// The one name that files have for a column; `None` if no file has the column.
fn name_in_files<'a>(
    columns: &Columns<'_>,
    files: &[Resolved<'a>],
    used: &UsedNames<'_>,
    at: usize,
) -> Result<Option<&'a str>, String> {
    let names = files.iter();
    let mut names = names.filter_map(|file| Some((file.found[at]?.field.name().as_str(), file)));
    let Some((name, first)) = names.next() else {
        return Ok(None);
    };
    if let Some((other, file)) = names.find(|(other, _)| *other != name) {
        let first = named(columns, at, name, first);
        let uri = &file.group.example;
        return Err(format!("{first} and '{other}' in '{uri}'"));
    }
    used.conflict(columns, at, name).map_or(Ok(Some(name)), Err)
}

fn named(columns: &Columns<'_>, at: usize, name: &str, file: &Resolved<'_>) -> String {
    let path = columns.path(at);
    let uri = &file.group.example;
    format!("column '{path}' is named '{name}' in data file '{uri}'")
}

/// All field names in all files, by parent and in lower case.
struct UsedNames<'a>(HashMap<(Option<usize>, String), Vec<Use<'a>>>);

struct Use<'a> {
    /// The column that the name means there, if any.
    column: Option<usize>,
    file: &'a str,
}

impl<'a> UsedNames<'a> {
    fn new(columns: &Columns<'_>, files: &[Resolved<'a>]) -> Self {
        let mut this = Self(HashMap::new());
        for file in files {
            let uri = &*file.group.example;
            for at in columns.named() {
                if let Some(found) = file.found[at] {
                    this.add(columns.all[at].parent, found.field.name(), Some(at), uri);
                }
            }
            for extra in &file.extras {
                this.add(extra.parent, extra.name, None, uri);
            }
        }
        this
    }

    fn add(&mut self, parent: Option<usize>, name: &str, column: Option<usize>, file: &'a str) {
        let uses = self.0.entry((parent, name.to_lowercase())).or_default();
        if uses.iter().all(|known| known.column != column) {
            uses.push(Use { column, file });
        }
    }

    /// Where a reader that looks for a column by this name finds something else.
    fn conflict(&self, columns: &Columns<'_>, at: usize, name: &str) -> Option<String> {
        let uses = self.0.get(&(columns.all[at].parent, name.to_lowercase()))?;
        let other = uses.iter().find(|other| other.column != Some(at))?;
        Some(format!(
            "the field '{name}' of data file '{}' is not column '{}'",
            other.file,
            columns.path(at)
        ))
    }

    /// The preferred name, with a suffix if it means something else anywhere.
    fn reserve(&mut self, columns: &Columns<'_>, at: usize, preferred: &str) -> String {
        let column = &columns.all[at];
        let mut name = preferred.to_owned();
        while self.conflict(columns, at, &name).is_some() {
            name = format!("{name}-{}", column.id);
        }
        self.add(column.parent, &name, Some(at), "");
        name
    }
}
