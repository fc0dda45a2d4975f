//! How recipients find the columns of a snapshot in its data files.
//!
//! Iceberg resolves columns file by file. Delta has one rule for the whole table: by name, by physical
//! name or by field id, with partition values for columns that files lack. This module resolves every
//! distinct file schema as Iceberg does, and then picks the simplest Delta rule under which recipients
//! read the same values. If there is none, its files must be rewritten.

mod clients;
mod naming;
mod partitions;
mod resolve;
mod types;

pub(super) use naming::Naming;
pub(super) use partitions::PartitionColumns;

use super::fallbacks::Fallbacks;
use super::inventory::FileGroup;
use super::names::NameHistory;
use super::remedy::Remedies;
use crate::error::Error;
use crate::variant::is_shredded;
use lakeport_iceberg_format::{ColumnType, Schema};
use resolve::{Columns, Resolved};
use std::collections::{HashMap, HashSet};

/// What is known of a table besides its files.
pub(super) struct Context<'a> {
    pub(super) schema: &'a Schema,
    /// Ids of the columns that recipients get.
    pub(super) shared: &'a HashSet<i32>,
    pub(super) history: &'a NameHistory,
    pub(super) fallbacks: &'a Fallbacks,
    pub(super) remedies: &'a Remedies,
}

/// What recipients must be told to read the files correctly. The default is that of a table without files.
#[derive(Default)]
pub(super) struct Layout {
    pub(super) naming: Naming,
    /// By column id. Empty with [`Naming::Plain`].
    pub(super) physical_names: HashMap<i32, String>,
    pub(super) partitions: PartitionColumns,
    /// Columns that some file lacks or allows nulls in.
    pub(super) nullable: HashSet<i32>,
    /// Columns whose metrics, in files without field ids, may describe another column: they were
    /// collected under an earlier name mapping.
    pub(super) stale_metrics: HashSet<i32>,
    /// Clients that are known to fail on these files, and what helps.
    pub(super) warnings: Vec<String>,
    /// Their names.
    pub(super) failing_clients: Vec<&'static str>,
    /// Whether the Python client is one of them in the delta format.
    pub(super) fails_in_kernel: bool,
    pub(super) fails_in_spark_3: bool,
    pub(super) has_shredded_variants: bool,
}

impl Layout {
    /// Fails with [`Error::NoCommonLayout`] if rewritten files would help, and otherwise with [`Error::Unsupported`].
    pub(super) fn choose<'a>(
        context: &'a Context<'a>,
        groups: impl Iterator<Item = &'a FileGroup>,
    ) -> Result<Self, Error> {
        let columns = Columns::new(context);
        let files = groups.map(|group| Resolved::new(context, &columns, group));
        let files: Vec<Resolved<'_>> = files.collect::<Result<_, _>>()?;
        let partitions = PartitionColumns::choose(context, &columns, &files)?;
        let names = naming::choose(context, &columns, &files, &partitions)?;
        let failures = clients::failures(context, &columns, &files, &partitions);
        let mut warnings = failures.warnings;
        warnings.extend(names.warning);
        warnings.extend(partitions.warning(context));

        let mut nullable = HashSet::new();
        let mut stale_metrics = HashSet::new();
        let mut has_shredded_variants = false;
        for file in &files {
            let mut stale = file.group.measured.clone();
            for (at, column) in columns.all.iter().enumerate() {
                let found = file.found[at];
                has_shredded_variants |= column.kind != ColumnType::Struct
                    && found.is_some_and(|found| is_shredded(found.field.data_type()));
                if file.lacks(&columns, at) || found.is_some_and(|f| f.field.is_nullable()) {
                    nullable.insert(column.id);
                }
                if let Some(found) = found
                    && (found.by_id
                        || !context.history.may_be_reused(column.id, found.field.name()))
                {
                    stale.remove(&column.id);
                }
            }
            stale_metrics.extend(stale);
        }
        Ok(Self {
            naming: names.naming,
            physical_names: names.physical,
            partitions,
            nullable,
            stale_metrics,
            warnings,
            failing_clients: failures.clients,
            fails_in_kernel: failures.in_kernel,
            fails_in_spark_3: failures.in_spark_3,
            has_shredded_variants,
        })
    }
}
