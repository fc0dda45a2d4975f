//! The operations that tell from a file's footer whether it can be served as it is, and what it must lose or gain.

use crate::located::Located;
use crate::screen::{Screen, has_only_local_times};
use crate::selection::Selection;
use crate::tasks::Operation;
use lakeport_sharing_policy::Policy;
use lakeport_table_read::delta_schema::Field;
use lakeport_table_read::low_level::NameMapping;
use lakeport_table_read::matching::{field_id, position};
use lakeport_table_read::worker::Host;
use lakeport_table_read::{Error, LeafUse};
use lakeport_table_write::{AddedColumn, ParquetReader, Trim};
use parquet::basic::Type as Physical;
use serde::{Deserialize, Serialize};

/// Finds out whether recipients can read a file as it is.
#[derive(Serialize, Deserialize)]
pub(crate) struct CheckPlain;

impl Operation for CheckPlain {
    const NAME: &'static str = "layout check";
    type Output = bool;

    fn run(self, source: &Located<'_>, _: &Selection, _: &Host) -> Result<bool, Error> {
        source.is_plain()
    }
}

/// Finds the positions of a file's INT96 leaves that are in columns with only local times.
#[derive(Serialize, Deserialize)]
pub(crate) struct FindLocalTimes;

impl Operation for FindLocalTimes {
    const NAME: &'static str = "timestamp check";
    type Output = Vec<usize>;

    fn run(self, source: &Located<'_>, _: &Selection, _: &Host) -> Result<Vec<usize>, Error> {
        local_int96_leaves(source.plan, &ParquetReader::open(&source.files, &source.object)?)
    }
}

fn local_int96_leaves(policy: &Policy, reader: &ParquetReader<'_>) -> Result<Vec<usize>, Error> {
    let mapping = policy.iceberg_table.as_deref().map(NameMapping::of).transpose()?.flatten();
    let schema = reader.footer().file_metadata().schema_descr();
    let is_local = |leaf: &usize| {
        let root = schema.get_column_root(*leaf);
        let info = root.get_basic_info();
        let mapped = || mapping.as_ref()?.column(root.name())?.0;
        let id = info.has_id().then(|| info.id()).or_else(mapped);
        let is_root = |column: &&Field| match policy.iceberg_table {
            Some(_) => id.is_some() && column.id == id,
            None => column.physical.eq_ignore_ascii_case(root.name()),
        };
        schema.column(*leaf).physical_type() == Physical::INT96
            && policy.fields.iter().find(is_root).is_some_and(has_only_local_times)
    };
    Ok((0..schema.num_columns()).filter(is_local).collect())
}

/// Finds in a file's footer the columns that it loses and gains.
#[derive(Serialize, Deserialize)]
pub(crate) struct FindTrim {
    withholds_dropped: bool,
    added: Vec<AddedColumn>,
}

impl FindTrim {
    pub(crate) fn of(screen: &Screen) -> Self {
        Self { withholds_dropped: screen.dropped.is_some(), added: screen.added.clone() }
    }
}

impl Operation for FindTrim {
    const NAME: &'static str = "dropped column check";
    type Output = Trim;

    fn run(self, source: &Located<'_>, _: &Selection, _: &Host) -> Result<Trim, Error> {
        let reader = ParquetReader::open(&source.files, &source.object)?;
        let stored = reader.columns();
        let mut trim = Trim::default();
        if self.withholds_dropped {
            let leaves = source.plan.current_columns()?.leaves(stored)?;
            if leaves.len() != reader.footer().file_metadata().schema_descr().num_columns() {
                let what = "a data file has a schema whose columns can't be told apart".to_owned();
                return Err(Error::Unsupported { what });
            }
            let with_use = |wanted| (0..leaves.len()).filter(|at| leaves[*at] == wanted).collect();
            trim.dropped = with_use(LeafUse::Dropped);
            trim.blanked = with_use(LeafUse::Blanked);
        }
        let has_ids = stored.iter().any(|field| field_id(field).is_some());
        let names = stored.iter().map(|field| field.name().as_str());
        let absent = self.added.iter().filter(|own| position(names.clone(), &own.name).is_none());
        let absent =
            absent.map(|own| AddedColumn { id: own.id.filter(|_| has_ids), ..own.clone() });
        trim.added = absent.collect();
        Ok(trim)
    }
}
