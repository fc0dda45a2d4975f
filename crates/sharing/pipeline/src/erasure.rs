//! Prepares the shares of a table for the erasure of its deleted rows, and finds out who must reload.

mod followers;
mod surveyed;

use crate::erased_record::{FolderId, RecordIds, folder_id};
use crate::table::Tables;
use bytes::Bytes;
pub use followers::{Follower, Prospect};
use followers::{Member, members_of};
use futures::future::BoxFuture;
use lakeport_metadata::control::{ControlView, ERASED_CHANGES, Share, SharedTable};
use lakeport_proto::control::{ErasedChanges, ErasedChangesEdit};
use lakeport_sharing_files::{Audience, FirstReadable, folder_of, unless_unreadable};
use lakeport_sharing_history::{has_snapshot_chain, locations_of};
use lakeport_sharing_policy::filter::FixedFilter;
use lakeport_table_read::{Error, TableRef, rewrites_files};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;
use surveyed::SurveyedTable;
use tokio::time::Instant;

/// How long an erasure reads files for its recipients' sake. Its client waits five minutes for a response.
const SURVEY_MAX: Duration = Duration::from_mins(3);

/// The bytes of one record, which one command must hold, and of all records of an erasure.
const RECORD_BYTES_MAX: usize = 448 << 10;
const ALL_BYTES_MAX: usize = 64 << 20;

/// The bytes of an edit apart from its record, and the most bytes of an encoded number of that.
const EDIT_BYTES: usize = 64;
const NUMBER_BYTES: usize = 12;

/// A table of a share whose history recipients can read.
struct Shared {
    share: Share,
    table: SharedTable,
    /// The first version whose changes are promised.
    promised_from: Option<u64>,
    members: Vec<Member>,
}

/// What an erasure does to the shares of a table.
#[derive(Default)]
struct Outcome {
    followers: Vec<Follower>,
    folders: BTreeSet<FolderId>,
    records: BTreeMap<Vec<u8>, ErasedChanges>,
}

/// Keeps recipients' changes readable through erasures.
pub struct ChangeKeeper {
    pub(crate) tables: Arc<Tables>,
}

fn overlaps(folder: &TableRef, bucket: &str, location: &str) -> bool {
    let erased = folder.key("");
    let own = TableRef::new(bucket, location).key("");
    folder.bucket == bucket && (erased.starts_with(&own) || own.starts_with(&erased))
}

/// Returns an upper bound for the encoded size of an edit.
fn bytes_of(edit: &ErasedChangesEdit) -> usize {
    let Some(row) = &edit.row else { return EDIT_BYTES };
    let substitutes = row.substitutes.iter().map(|one| one.bounds.len() + 3).sum::<usize>();
    let versions = row.unchanged_versions.len() + row.skipped_versions.len();
    let n_numbers = row.conditions.len() + versions + row.without_rows.len() + substitutes;
    let texts = row.files.iter().map(|text| text.len() + NUMBER_BYTES).sum::<usize>();
    EDIT_BYTES + n_numbers * NUMBER_BYTES + texts
}

impl ChangeKeeper {
    /// Records, for each filter of the shares of the table in these folders, what stands for the files that its latest version
    /// lacks. Those must still exist or be retained. Returns the prospect of each recipient. A dry run records nothing.
    pub fn keep<'a>(
        &'a self,
        folders: &'a [TableRef],
        is_dry: bool,
    ) -> BoxFuture<'a, Result<Vec<Follower>, Error>> {
        Box::pin(async move {
            let deadline = Instant::now() + SURVEY_MAX;
            let view = self.tables.versions.catalog().await?;
            let mut outcome = Outcome::default();
            outcome.folders.extend(folders.iter().map(|f| folder_id(&view, &f.bucket, &f.prefix)));
            let groups = Box::pin(self.groups(&view, folders)).await?;
            let bytes_max = ALL_BYTES_MAX / groups.len().max(1);
            for group in groups {
                Box::pin(self.survey(&view, group, deadline, bytes_max, &mut outcome)).await?;
            }
            if !is_dry && view.has_level(ERASED_CHANGES)? {
                Box::pin(self.store(&view, &outcome.folders, outcome.records)).await?;
            }
            Ok(outcome.followers)
        })
    }

    /// Returns the shared tables in some folders. Those of a group have one source and one published version, so one reading serves them.
    async fn groups(
        &self,
        view: &ControlView,
        folders: &[TableRef],
    ) -> Result<Vec<Vec<Shared>>, Error> {
        let mut found = Vec::new();
        view.for_each_shared_table(|share, table| {
            let is_inside = |(bucket, location): &(String, String)| {
                folders.iter().any(|folder| overlaps(folder, bucket, location))
            };
            if has_snapshot_chain(view, &table)
                && locations_of(view, &table).unwrap_or_default().iter().any(is_inside)
            {
                found.push((share.clone(), table));
            }
        })?;
        let mut groups = BTreeMap::<_, Vec<Shared>>::new();
        for (share, table) in found {
            let members = members_of(view, &share, &table)?;
            if members.is_empty() || view.lost_bucket(&table)?.is_some() {
                continue;
            }
            let Some(head) = unless_unreadable(self.tables.versions.head(view, &table).await)?
            else {
                continue;
            };
            let promised_from = view.promised(&table)?.from_version;
            let reading = (head.map(|head| head.version), table.options.allowed_locations.clone());
            let group = groups.entry((folder_of(&table.source), reading)).or_default();
            group.push(Shared { share, table, promised_from, members });
            tokio::task::yield_now().await;
        }
        Ok(groups.into_values().collect())
    }

    async fn survey(
        &self,
        view: &ControlView,
        group: Vec<Shared>,
        deadline: Instant,
        bytes_max: usize,
        outcome: &mut Outcome,
    ) -> Result<(), Error> {
        // Its promises cover those of the others.
        let oldest = group.iter().min_by_key(|shared| shared.promised_from.unwrap_or(u64::MAX));
        let Some(oldest) = oldest else { return Ok(()) };
        let opened = SurveyedTable::open(&self.tables, view, oldest.share.id, &oldest.table);
        let Some(mut source) = unless_unreadable(Box::pin(opened).await)? else {
            for shared in &group {
                outcome.followers.extend(shared.members.iter().map(|one| one.unexamined(shared)));
            }
            return Ok(());
        };

        // For each shared table, the position of each filter's verdict, unless the filter does not fit the table.
        let mut positions = Vec::<BTreeMap<FixedFilter, Option<usize>>>::new();
        let mut ids = Vec::new();
        for shared in &group {
            let own_ids = RecordIds::new(view, &shared.table, source.latest())?;
            outcome.folders.insert(own_ids.folder);
            let filters: BTreeSet<_> = shared.members.iter().map(|one| &one.filter).collect();
            let mut own = BTreeMap::new();
            for filter in filters {
                let id = own_ids.of(filter);
                let audience = Audience {
                    filter: filter.clone(),
                    is_plain: rewrites_files(&shared.table.options),
                    may_copy: !shared.table.options.never_rewrite,
                    earlier: view.erased_changes(&id)?,
                };
                let position = source.survey.add_audience(audience).ok();
                ids.extend(position.map(|_| id));
                own.insert(filter.clone(), position);
            }
            positions.push(own);
        }

        let promised_from = oldest.promised_from.unwrap_or(u64::MAX);
        let next_versions =
            group.iter().flat_map(|shared| &shared.members).flat_map(Member::next_versions);
        let needed_from = next_versions.filter(|next| *next >= promised_from).min();
        // The versions that known readers need come first. A stream lists its last one again.
        let firsts = [needed_from.map_or(promised_from, |next| next.saturating_sub(1)), 0];
        let read = async {
            for first in firsts {
                source.examine_from(first.max(promised_from)).await?;
            }
            Ok::<_, Error>(())
        };
        if let Ok(read) = tokio::time::timeout_at(deadline, Box::pin(read)).await {
            unless_unreadable(read)?;
        }

        let surveyed_from = source.first_version();
        let bytes_max = if view.has_level(ERASED_CHANGES)? { bytes_max } else { 0 };
        let bytes_max = RECORD_BYTES_MAX.min(bytes_max / ids.len().max(1));
        let mut first_readable: Vec<FirstReadable> = Vec::new();
        for (id, verdict) in ids.into_iter().zip(source.survey.finish(bytes_max).await?) {
            first_readable.push(verdict.first_readable);
            outcome.records.extend(verdict.record.map(|record| (id, record)));
        }
        for (shared, positions) in group.iter().zip(positions) {
            for member in &shared.members {
                outcome.followers.push(match positions[&member.filter] {
                    Some(at) => member.examined(shared, first_readable[at], surveyed_from),
                    None => member.unexamined(shared),
                });
            }
        }
        Ok(())
    }

    /// Replaces all records of some folders. The earlier ones may name files and partitions that are being erased.
    async fn store(
        &self,
        view: &ControlView,
        folders: &BTreeSet<FolderId>,
        records: BTreeMap<Vec<u8>, ErasedChanges>,
    ) -> Result<(), Error> {
        let mut edits = Vec::new();
        for folder in folders {
            let mut old = view.erased_changes_ids(folder)?;
            old.retain(|id| !records.contains_key(&id[..]));
            edits.extend(old.into_iter().map(|id| ErasedChangesEdit { id, row: None }));
        }
        for (id, row) in records {
            edits.push(ErasedChangesEdit { id: Bytes::from(id), row: Some(row) });
        }
        let mut command = Vec::new();
        let mut n_bytes = 0;
        let mut edits = edits.into_iter().peekable();
        while let Some(edit) = edits.next() {
            n_bytes += bytes_of(&edit);
            command.push(edit);
            if n_bytes >= RECORD_BYTES_MAX || edits.peek().is_none() {
                self.tables.reads.edit_erased_changes(view, std::mem::take(&mut command)).await?;
                n_bytes = 0;
            }
        }
        Ok(())
    }
}
