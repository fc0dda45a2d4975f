//! Views for describing a change of a share at a cost that does not grow with its other tables.

use super::ControlView;
use crate::control::{Publishing, ReadError, SharedTable, keys as key};
use lakeport_proto::control::{TableRow, command};
use std::collections::BTreeSet;
use std::sync::Arc;
use uuid::Uuid;

impl ControlView {
    /// A view that lists only the shared tables that `command` names, if it can't affect others. Its
    /// previews do the same. Lookups and the state machine still see all tables.
    #[must_use]
    pub fn limited_to(&self, command: &command::Kind) -> Self {
        Self { listed_tables: self.tables_changed_by(command).map(Arc::new), ..self.clone() }
    }

    /// A view that lists the same shared tables as `other`.
    #[must_use]
    pub fn limited_like(&self, other: &Self) -> Self {
        Self { listed_tables: other.listed_tables.clone(), ..self.clone() }
    }

    fn tables_changed_by(&self, command: &command::Kind) -> Option<BTreeSet<Vec<u8>>> {
        let command::Kind::UpdateShare(update) = command else {
            return None;
        };
        let share = self.share_by_id(Uuid::from_slice(&update.share_id).ok()?).ok()??;
        // Whether a pinned share is frozen depends on all its tables.
        if share.publishing == Publishing::Manual
            || update.publishing.is_some()
            || update.publish.is_some()
            || !update.remove_schemas.is_empty()
        {
            return None;
        }
        let added = update.add_tables.iter().map(|table| (&table.schema, &table.name));
        let altered = update.alter_tables.iter().map(|table| (&table.schema, &table.table));
        let removed = update.remove_tables.iter().map(|table| (&table.schema, &table.table));
        let names = added.chain(altered).chain(removed);
        Some(names.map(|(schema, name)| key::table(share.id, schema, name)).collect())
    }

    pub(super) fn list_tables(
        &self,
        prefix: &[u8],
        after: Option<&[u8]>,
        max: usize,
    ) -> Result<Vec<SharedTable>, ReadError> {
        let Some(keys) = &self.listed_tables else {
            return self.list::<TableRow, _>("shared table", prefix, after, max);
        };
        let keys = keys.iter().filter(|key| key.strip_prefix(prefix) > after);
        let get =
            |key: &Vec<u8>| self.get::<TableRow, SharedTable>("shared table", key).transpose();
        keys.filter_map(get).take(max).collect()
    }
}
