//! The recorded states of shared tables.

use super::ControlView;
use crate::control::keys as key;
use crate::control::read_error::ReadError;
use crate::control::rows::{decode, scan};
use lakeport_proto::control::TableStateRow;
use uuid::Uuid;

const WHAT: &str = "table state";

impl ControlView {
    /// The record of a name in a share, without regard to case.
    pub fn table_state(
        &self,
        share: Uuid,
        schema: &str,
        name: &str,
    ) -> Result<Option<TableStateRow>, ReadError> {
        self.get::<TableStateRow, _>(WHAT, &key::table_state(key::TABLE_STATE, share, schema, name))
    }

    /// All records of a share, with their columns.
    pub fn table_states(&self, share: Uuid) -> Result<Vec<TableStateRow>, ReadError> {
        self.list::<TableStateRow, _>(WHAT, &key::uuid(key::TABLE_STATE, share), None, usize::MAX)
    }

    /// The records of a share's tables that are not open, without columns and changes.
    pub fn table_conditions(&self, share: Uuid) -> Result<Vec<TableStateRow>, ReadError> {
        let prefix = key::uuid(key::TABLE_CONDITION, share);
        self.list::<TableStateRow, _>(WHAT, &prefix, None, usize::MAX)
    }

    /// The same for all shares, each with the id of its share.
    pub fn all_table_conditions(&self) -> Result<Vec<(Uuid, TableStateRow)>, ReadError> {
        let rows = scan(self.rows(), &[key::TABLE_CONDITION], None, usize::MAX)?.into_iter();
        rows.map(|(row_key, value)| {
            Ok((key::split_uuid(&row_key).0, decode(WHAT, &row_key, value)?))
        })
        .collect()
    }
}
