//! Notices the breaks that raise no version offset while the cluster is held below feature level 21.
//!
//! The recipient's row names the table whose changes it has requested. Nodes of 0.3.0 keep that record too.

use crate::reads::Reads;
use crate::resolved::{Reading, ResolvedTable};
use lakeport_proto::control::ReaderRow;
use lakeport_table_read::Error;

/// The [`ReaderRow::followed_id`] of a recipient that has read a branch or tag.
const REFERENCE_ID: &str = "ref";

fn client_checks_id(table: &ResolvedTable) -> bool {
    table.stream.as_ref().is_some_and(|stream| stream.is_recognised)
}

impl Reads {
    /// Refuses changes from version `first` on if the recipient has followed another table under this name.
    pub async fn check_followed(
        &self,
        reading: Reading<'_>,
        source_id: &str,
        first: u64,
    ) -> Result<(), Error> {
        let Reading { view, table, reader } = reading;
        if view.records_breaks()
            || client_checks_id(table)
            || reader.row(view, table)?.followed_id == source_id
        {
            return Ok(());
        }
        let follow = |row: &mut ReaderRow| {
            if row.followed_id.is_empty() || first <= table.start_version {
                source_id.clone_into(&mut row.followed_id);
            }
        };
        if Box::pin(self.update_reader(table, reader, follow)).await?.0.followed_id == source_id {
            return Ok(());
        }
        let why = "the versions that you have read are those of another table, branch or tag: reload the table as a snapshot";
        Err(Error::ChangesUnavailable { version: first, why: why.to_owned() })
    }

    /// Records that the recipient has read the table, branch or tag that has the name now.
    pub(crate) async fn record_followed(
        &self,
        reading: Reading<'_>,
        source_id: &str,
    ) -> Result<(), Error> {
        let Reading { view, table, reader } = reading;
        if view.records_breaks() {
            return Ok(());
        }
        let followed = reader.row(view, table)?.followed_id;
        let is_poller = !followed.is_empty() && !client_checks_id(table);
        let id = if table.serves_reference() { REFERENCE_ID } else { source_id };
        if followed != id && (is_poller || table.serves_reference()) {
            let edit = |row: &mut ReaderRow| id.clone_into(&mut row.followed_id);
            Box::pin(self.update_reader(table, reader, edit)).await?;
        }
        Ok(())
    }
}
