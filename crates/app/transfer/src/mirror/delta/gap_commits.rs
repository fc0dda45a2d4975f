//! Writes the commits of a gap. One has its changes of rows, after empty ones that keep the source's numbers.
//!
//! | The rows were | The last commits |
//! | --- | --- |
//! | only moved between files | the new and the old files, with `dataChange` false |
//! | inserted, and compacted with older ones | an append of the inserted rows, and then the same |
//! | also deleted | the new and the old files, with change files if some rows are in both |

use super::DeltaTable;
use super::actions::{FileAction, GAP_FIELD, GapMark, OWN_TIME, RawCommit, encode};
use super::append::End;
use super::difference::{Difference, FileChanges};
use super::header::Header;
use super::row_files::{ChangeType, Extract};
use super::rows::{RowChanges, Rows};
use crate::mirror::rounds::Round;
use lakeport_client::ClientError;
use serde_json::{Value, json};
use std::ops::RangeInclusive;

/// The file actions of a gap's last two commits.
#[derive(Default)]
struct LastCommits {
    /// Is empty if the last one is enough.
    before_last: Vec<Value>,
    last: Vec<Value>,
}

impl DeltaTable<'_> {
    /// The tip may be among the versions already. The added files must be copied.
    pub(super) async fn commit_gap(
        &self,
        end: &mut End<'_>,
        versions: RangeInclusive<u64>,
        mut difference: Difference,
        round: &Round,
    ) -> Result<(), ClientError> {
        let (start, last) = versions.into_inner();
        let before = Header::of(&difference.copy);
        let mut after = std::mem::take(&mut difference.header);
        if before.has_own_times() && after.has_own_times() {
            after.set_enablement(before.enablement());
        }
        self.readers.check(self.target(), &after, last).await?;
        let files = Box::pin(self.file_changes(&mut difference)).await?;
        let rows = if difference.keeps_rows {
            RowChanges::all(&files, &Rows::None)
        } else {
            Box::pin(self.compare_rows(&files, &after, round)).await?
        };
        let extract =
            Extract { gap_start: start, after_version: end.tip.version, change_type: None };
        let has_room = last - end.tip.version >= 2;
        let plan = self.plan_commits(&files, &rows, extract, has_room, after.has_change_feed());
        let mut commits = Box::pin(plan).await?;
        let first_filled = last - u64::from(!commits.before_last.is_empty());
        end.header = Some(before.clone());
        for version in end.tip.version + 1..=last {
            let is_end = version == last;
            let source_commit = difference.source_commit.take_if(|_| is_end);
            let header = if version < first_filled { &before } else { &after };
            let mut actions =
                vec![self.gap_info(&GapMark { start, is_end, source_commit }, header)];
            if version == first_filled {
                actions.extend(after.actions_since(&before));
                actions.extend(difference.bookkeeping.actions());
                actions.append(&mut commits.before_last);
            }
            if is_end {
                actions.append(&mut commits.last);
            }
            let commit = RawCommit { version, bytes: encode(actions) }.parse()?;
            Box::pin(self.append(end, &commit, round)).await?;
        }
        Ok(())
    }

    fn gap_info(&self, mark: &GapMark, header: &Header) -> Value {
        let mut info = json!({
            "timestamp": self.now_ms(),
            "operation": "MIRROR GAP",
            "operationParameters": {},
            "engineInfo": concat!("Lakeport/", env!("CARGO_PKG_VERSION")),
        });
        info[GAP_FIELD] = json!(mark);
        if header.has_own_times() {
            info[OWN_TIME] = self.now_ms().into();
        }
        json!({ "commitInfo": info })
    }

    /// Also writes the files of changed rows that these commits name. `has_room` tells whether two versions are left.
    async fn plan_commits(
        &self,
        files: &FileChanges,
        rows: &RowChanges,
        extract: Extract,
        has_room: bool,
        has_feed: bool,
    ) -> Result<LastCommits, ClientError> {
        let mut commits = LastCommits::default();
        let mut added: Vec<&FileAction> = files.added.iter().collect();
        let mut extracts = Vec::new();
        let has_deletes = !rows.deleted.iter().all(Rows::is_none);
        let has_inserts = !rows.inserted.iter().all(Rows::is_none);
        let mut changes_rows = has_deletes || has_inserts;
        let moves_rows = !rows.inserted.iter().chain(&rows.deleted).all(Rows::is_all);
        if moves_rows && has_inserts && !has_deletes && has_room {
            added.clear();
            for (file, rows) in files.added.iter().zip(&rows.inserted) {
                if rows.is_all() {
                    commits.before_last.push(file.to_add(true));
                } else {
                    extracts.extend(self.write_rows(file, rows, extract).await?);
                    added.push(file);
                }
            }
            commits.before_last.extend(extracts.iter().map(|file| file.to_add(true)));
            changes_rows = false;
        } else if moves_rows && changes_rows && has_feed {
            // Deletes go first, for readers that apply changes by key.
            let deleted =
                files.removed.iter().zip(&rows.deleted).map(|one| (ChangeType::Delete, one));
            let inserted =
                files.added.iter().zip(&rows.inserted).map(|one| (ChangeType::Insert, one));
            for (change_type, (file, rows)) in deleted.chain(inserted) {
                let extract = Extract { change_type: Some(change_type), ..extract };
                let written = self.write_rows(file, rows, extract).await?;
                commits.last.extend(written.iter().map(FileAction::to_cdc));
            }
        }
        let now_ms = self.now_ms();
        let removed = files.removed.iter().chain(&extracts);
        commits.last.extend(removed.map(|file| file.to_remove(changes_rows, now_ms)));
        commits.last.extend(added.iter().map(|file| file.to_add(changes_rows)));
        // The protocol wants one value of `dataChange` in a commit.
        let is_apart = changes_rows && has_room;
        let restating = if is_apart { &mut commits.before_last } else { &mut commits.last };
        restating.extend(files.restated.iter().map(|file| file.to_add(false)));
        Ok(commits)
    }
}
