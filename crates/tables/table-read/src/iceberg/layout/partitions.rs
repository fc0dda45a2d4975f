//! Columns that are shared as Delta partition columns, because files lack them and their value is not null.
//!
//! Recipients take such a column from the partition values for every file. So it must have one value in
//! each file: the file's identity partition value, or the column's initial default if the file lacks it.

use super::Context;
use super::resolve::{Columns, Resolved};
use crate::error::Error;
use crate::iceberg::constant::Constant;
use crate::iceberg::fallbacks::Fallbacks;
use lakeport_iceberg_format::{ColumnType, PartitionKey, SimpleType};

/// The Delta partition columns of a snapshot, in the order of its schema.
#[derive(Debug, Default)]
pub(crate) struct PartitionColumns(Vec<PartitionColumn>);

#[derive(Debug)]
struct PartitionColumn {
    id: i32,
    name: String,
    kind: SimpleType,
    /// The value for files that are not partitioned by it.
    default: Option<String>,
    /// Whether the table could not be shared without it.
    is_needed: bool,
    /// Whether no file is partitioned by it.
    is_default_only: bool,
}

impl PartitionColumns {
    /// Fails if a file lacks a column whose value is not null, and partition values can't supply
    /// it.
    pub(super) fn choose(
        context: &Context<'_>,
        columns: &Columns<'_>,
        files: &[Resolved<'_>],
    ) -> Result<Self, Error> {
        let fallbacks = context.fallbacks;
        let mut chosen = Vec::new();
        for at in columns.named() {
            let mut need = None;
            for file in files {
                need = need.or(missing_value(fallbacks, columns, file, at)?);
            }
            // Compaction writes the column into the files of a migrated table. It stays a partition
            // column then, because Spark fails a query whose partition columns change under it.
            let id = columns.all[at].id;
            let is_identity =
                |file: &Resolved<'_>| fallbacks.identity(file.group.spec_id, id).is_some();
            let is_migrated = fallbacks.mapping.is_some() && files.iter().any(is_identity);
            if need.is_none() && !is_migrated {
                continue;
            }
            match (PartitionColumn::new(fallbacks, columns, files, at), need) {
                (Ok(column), need) => chosen.push(PartitionColumn {
                    is_needed: need.is_some(),
                    is_default_only: !files.iter().any(is_identity),
                    ..column
                }),
                (Err(_), None) => {}
                (Err(blocker), Some(need)) => {
                    let problem = format!("{need}, and recipients can't be given it: {blocker}");
                    return Err(context.remedies.rewrite(&problem));
                }
            }
        }
        // Delta readers need at least one column to read from files.
        if chosen.len() == columns.children(None).len() {
            let Some(spare) = chosen.iter().rposition(|column| !column.is_needed) else {
                let file = files.first().map_or("", |file| &*file.group.example);
                let column = chosen.first().map_or("", |column| &column.name);
                return Err(context.remedies.rewrite(&format!(
                    "column '{column}' and all others are missing from data files such as '{file}'"
                )));
            };
            chosen.remove(spare);
        }
        Ok(Self(chosen))
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(crate) fn contains(&self, id: i32) -> bool {
        self.0.iter().any(|column| column.id == id)
    }

    /// The values of a file, one for each column; `None` if its partition does not fit its spec.
    pub(crate) fn values(
        &self,
        fallbacks: &Fallbacks,
        spec_id: i32,
        partition: &PartitionKey,
    ) -> Option<Vec<Option<String>>> {
        let partition = partition.values()?;
        let value = |column: &PartitionColumn| {
            let Some(at) = fallbacks.identity(spec_id, column.id) else {
                return Some(column.default.clone());
            };
            match *partition.get(at)? {
                Some(bytes) => text_of(column.kind, bytes).map(Some),
                None => Some(None),
            }
        };
        self.0.iter().map(value).collect()
    }

    /// A default can be a partition value only until the first file with the column is written.
    pub(super) fn warning(&self, context: &Context<'_>) -> Option<String> {
        let column = self.0.iter().find(|column| column.is_default_only)?;
        Some(context.remedies.with_rewrite(&format!(
            "no data file has column '{}' yet, and recipients get its default value; after the next \
             write they will be refused",
            column.name
        )))
    }
}

impl PartitionColumn {
    /// The error says why the column can't be a partition column.
    fn new(
        fallbacks: &Fallbacks,
        columns: &Columns<'_>,
        files: &[Resolved<'_>],
        at: usize,
    ) -> Result<Self, String> {
        let column = &columns.all[at];
        let (ColumnType::Simple(type_name), None) = (column.kind, column.parent) else {
            return Err(
                "Delta has partition values only for primitive top-level columns".to_owned()
            );
        };
        let kind = SimpleType::parse(type_name);
        let unrepresentable =
            |file: &str| format!("Delta has no partition value for its value in '{file}'");
        let mut default = None;
        for file in files {
            let group = file.group;
            if let Some(position) = fallbacks.identity(group.spec_id, column.id) {
                // In a file without field ids, the partition value goes before the stored column.
                if group.placement.is_contradicted(position) && !group.schema.lacks_ids {
                    return Err("a file stores other values than that of its partition".to_owned());
                }
                let extremes = group.partition.get(position).into_iter().flatten();
                let mut samples = extremes.flat_map(|extremes| extremes.samples());
                match samples.find(|sample| text_of(kind, &sample.value).is_none()) {
                    Some(sample) => return Err(unrepresentable(&sample.file)),
                    None if kind == SimpleType::Binary => {
                        return Err(unrepresentable(&group.example));
                    }
                    None => {}
                }
            } else if file.found[at].is_some() {
                let uri = &group.example;
                return Err(format!("'{uri}' stores the column and is not partitioned by it"));
            } else if let Some(json) = fallbacks.default(column.id) {
                let text = Constant::of_json(kind, json).and_then(Constant::partition_value);
                default = Some(text.ok_or_else(|| unrepresentable(&group.example))?);
            }
        }
        Ok(Self {
            id: column.id,
            name: column.name.to_owned(),
            kind,
            default,
            is_needed: false,
            is_default_only: false,
        })
    }
}

fn text_of(kind: SimpleType, partition_value: &[u8]) -> Option<String> {
    Constant::of_partition(kind, partition_value)?.partition_value()
}

/// Says so if some files lack a column whose value in them is not null. Fails if the table itself
/// does not say what the value is.
fn missing_value(
    fallbacks: &Fallbacks,
    columns: &Columns<'_>,
    file: &Resolved<'_>,
    at: usize,
) -> Result<Option<String>, Error> {
    if file.found[at].is_some() {
        return Ok(None);
    }
    let group = file.group;
    let column = &columns.all[at];
    let lacks = || {
        let uri = &group.example;
        let path = columns.path(at);
        format!("data file '{uri}' lacks column '{path}'")
    };
    let unknown_partition = || {
        Error::invalid_metadata(format!("{}, and its partition fits no partition spec", lacks()))
    };
    if let Some(position) = fallbacks.identity(group.spec_id, column.id) {
        let values = group.partition.get(position).ok_or_else(unknown_partition)?;
        let need = || format!("{}, whose value is in its partition", lacks());
        return Ok(values.as_ref().map(|_| need()));
    }
    if !fallbacks.has_spec(group.spec_id) && !group.partition.is_empty() {
        return Err(unknown_partition());
    }
    match (file.lacks(columns, at), fallbacks.default(column.id)) {
        (true, Some(_)) => Ok(Some(format!("{}, which has a default value", lacks()))),
        (true, None) if column.required => Err(Error::Unsupported {
            what: format!("{}, which is required; make the column optional", lacks()),
        }),
        _ => Ok(None),
    }
}
