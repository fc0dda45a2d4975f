use super::shape::RowShapeError;
use super::{SharedTable, TableSource};
use bytes::Bytes;
use lakeport_proto::control::{DeltaSource, NewTable, TableRow, WithheldRow, new_table, table_row};

/// A table that a share does not serve, and keeps its sources from discovering.
#[derive(Clone, Debug, PartialEq)]
pub struct WithheldTable {
    /// As it was last shared.
    pub table: SharedTable,
    /// Whether the owner has removed or excluded it. Otherwise it has left its source, and only its restrictions stay in force.
    pub is_removed: bool,
}

impl From<TableSource> for new_table::Source {
    fn from(source: TableSource) -> Self {
        match source {
            TableSource::Delta { bucket, location, entry } => {
                Self::Delta(DeltaSource { bucket, location, entry: entry.map(Into::into) })
            }
            TableSource::Uniform(source) => Self::Uniform(source.into()),
        }
    }
}

impl From<WithheldTable> for WithheldRow {
    fn from(WithheldTable { table, is_removed }: WithheldTable) -> Self {
        let table = NewTable {
            table_id: Bytes::copy_from_slice(table.id.as_bytes()),
            schema: table.schema,
            name: table.name,
            source: Some(table.source.into()),
            history: table.history,
            start_version: table.start_version,
            description: String::new(),
            options: Some(table.options),
            discovered: table.discovered,
        };
        Self { table: Some(table), is_removed }
    }
}

impl TryFrom<WithheldRow> for WithheldTable {
    type Error = RowShapeError;

    fn try_from(row: WithheldRow) -> Result<Self, RowShapeError> {
        let NewTable {
            table_id,
            schema,
            name,
            source,
            history,
            start_version,
            options,
            discovered,
            ..
        } = row.table.unwrap_or_default();
        let source = source.map(|source| match source {
            new_table::Source::Delta(delta) => table_row::Source::Delta(delta),
            new_table::Source::Uniform(mut uniform) => {
                // It stays withheld if it is dropped and registered again.
                uniform.shared_revision = u64::MAX;
                table_row::Source::Uniform(uniform)
            }
        });
        let table = TableRow {
            table_id,
            schema,
            name,
            source,
            history,
            start_version,
            options,
            discovered,
            ..TableRow::default()
        };
        Ok(Self { table: table.try_into()?, is_removed: row.is_removed })
    }
}
