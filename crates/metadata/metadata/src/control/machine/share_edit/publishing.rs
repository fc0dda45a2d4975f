//! Sets which versions of a share's tables recipients see.

use super::ShareEdit;
use crate::control::keys as key;
use crate::control::machine::change::{Stop, refuse};
use crate::control::machine::{bound_tables, breaks, check};
use crate::control::rows::{decode, scan};
use lakeport_proto::control::publishing::Mode;
use lakeport_proto::control::{
    DeltaVersionRow, Publish, PublishedVersion, Publishing, Reason, TableRow, UniformSource,
    table_row,
};
use std::collections::BTreeMap;

/// The key of a table in the maps of a command.
fn key_of(row: &TableRow) -> Result<String, Stop> {
    Ok(check::id("table", &row.table_id)?.simple().to_string())
}

impl ShareEdit<'_, '_> {
    /// Another mode ends all URLs and credentials, which may open what is no longer published.
    pub(in crate::control::machine) fn set_publishing(
        &mut self,
        publishing: Publishing,
        visible: &BTreeMap<String, u64>,
    ) -> Result<(), Stop> {
        let publishing = Some(publishing).filter(|p| p.mode.is_some());
        if publishing == self.share.publishing {
            return Ok(());
        }
        self.share.publishing = publishing;
        self.change_tables(|edit, row| {
            edit.end_mode(row, visible.get(&key_of(row)?).copied())?;
            let served_reference = breaks::serves_reference(row);
            row.publishing.clone_from(&edit.share.publishing);
            (row.published, row.generation) = (None, edit.revision);
            if served_reference || breaks::serves_reference(row) {
                edit.record_break(row);
            }
            Ok(())
        })
    }

    /// Refuses to pin a delayed table before a version that a recipient has been given since the proposer looked.
    pub(in crate::control::machine) fn refuse_withdrawal(
        &mut self,
        frozen: &BTreeMap<String, PublishedVersion>,
        seen_until_ms: &BTreeMap<String, u64>,
    ) -> Result<(), Stop> {
        if seen_until_ms.is_empty() {
            return Ok(());
        }
        self.change_tables(|_, row| {
            let key = key_of(row)?;
            let timeline = row.timeline.clone().unwrap_or_default();
            let was_read =
                seen_until_ms.get(&key).is_some_and(|seen| *seen != timeline.visible_until_ms);
            if was_read && timeline.visible_version > frozen.get(&key).map(|pin| pin.version) {
                return Err(refuse(
                    Reason::StaleRevision,
                    "a recipient has read a later version meanwhile",
                ));
            }
            Ok(())
        })
    }

    /// Pins the versions that recipients had under the earlier mode. Other tables stay hidden.
    pub(in crate::control::machine) fn freeze(
        &mut self,
        mut versions: BTreeMap<String, PublishedVersion>,
    ) -> Result<(), Stop> {
        if versions.is_empty() {
            return Ok(());
        }
        self.require_manual()?;
        self.change_tables(|edit, row| {
            let version = versions.remove(&key_of(row)?);
            edit.pin(row, version.map(|version| PublishedVersion { frozen: true, ..version }));
            Ok(())
        })
    }

    /// All Iceberg versions are those of one revision, so a transaction is published whole or not at all.
    pub(in crate::control::machine) fn publish(
        &mut self,
        mut publish: Publish,
        is_new_mode: bool,
    ) -> Result<(), Stop> {
        self.require_manual()?;
        self.change_tables(|edit, row| {
            let version = match &row.source {
                Some(table_row::Source::Uniform(source)) => {
                    // Recipients of a share that is being pinned may have read a commit that the proposer has not seen.
                    let latest = edit.version_of(source, None)?.map(|latest| latest.version);
                    let given = publish
                        .iceberg
                        .remove(&key_of(row)?)
                        .filter(|given| !is_new_mode || Some(given.version) == latest);
                    edit.version_of(source, given)?
                }
                _ => publish.delta.remove(&key_of(row)?),
            };
            edit.pin(row, version);
            Ok(())
        })
    }

    fn record_break(&mut self, row: &mut TableRow) {
        let before = breaks::offset_of(self.change, row);
        breaks::jump(self.change, before.get(), row);
    }

    fn require_manual(&self) -> Result<(), Stop> {
        match self.share.publishing.as_ref().and_then(|p| p.mode.as_ref()) {
            Some(Mode::Manual(_)) => Ok(()),
            _ => Err(refuse(Reason::WrongState, "the share is not published manually")),
        }
    }

    fn pin(&mut self, row: &mut TableRow, version: Option<PublishedVersion>) {
        // The version numbers in the URLs and tokens of a branch or tag would now mean other versions.
        if row.published.take_if(|old| old.is_reference).is_some() {
            row.generation = self.revision;
            self.record_break(row);
        }
        if let Some(version) = version.as_ref().filter(|version| !version.is_reference) {
            self.record_publication(row, version);
        }
        row.published = version.map(|version| PublishedVersion {
            revision: self.revision,
            previous_version: row.published.as_ref().unwrap_or(&version).version,
            published_ms: self.change.now_ms(),
            ..version
        });
    }

    /// Adds its state to the given version of an Iceberg table, or to the latest one.
    pub(super) fn version_of(
        &self,
        source: &UniformSource,
        given: Option<PublishedVersion>,
    ) -> Result<Option<PublishedVersion>, Stop> {
        let Some((warehouse, entry)) = bound_tables::find(self.change, source)? else {
            return Ok(None);
        };
        let uuid = check::id("table", &entry.uuid)?;
        let version = given.as_ref().map_or(entry.delta_version, |given| given.version);
        let state_key = key::delta_version(warehouse, uuid, version);
        let state: Option<DeltaVersionRow> = self.change.lookup("table version", &state_key)?;
        Ok(Some(PublishedVersion { version, state, ..given.unwrap_or_default() }))
    }

    fn change_tables(
        &mut self,
        mut change: impl FnMut(&mut Self, &mut TableRow) -> Result<(), Stop>,
    ) -> Result<(), Stop> {
        let prefix = key::uuid(key::TABLE, self.share_id);
        for (table_key, value) in scan(self.change.rows(), &prefix, None, usize::MAX)? {
            let mut row: TableRow = decode("shared table", &table_key, value)?;
            change(self, &mut row)?;
            self.put_table(&table_key, &row);
        }
        Ok(())
    }
}
