//! One round: everything up to a cut of all logs, in the order that keeps every table on the replica valid.

use super::Session;
use crate::error::{Error, Result};
use crate::wire::{Action, BucketRef, Item, Pass};
use lakeport_change_log::{Heads, Positions, Reader};
use lakeport_metadata::control::ControlView;
use lakeport_metadata::index::{class_of, log_folder};
use lakeport_proto::control::{ControlCursor, site_command};
use lakeport_proto::index::change_log_command::Kind;
use lakeport_proto::index::{Change, ChangeKind, LogCursor, LogScope, VersionClass};
use std::collections::BTreeMap;

/// A cut is taken again if a bucket or range changes meanwhile.
const CUT_ATTEMPTS: usize = 10;

/// Groups share no clock, so the heads are read three times. What a writer did before a change that one reading
/// includes is in the next: a delete's pointer, and a pointer's files.
struct Cut {
    began_ms: u64,
    deletes: Positions,
    view: ControlView,
    pointers: Positions,
    data: Heads,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Phase {
    Data,
    Pointers,
    Deletes,
}

/// What a replica does about a change of a version, and when.
fn classify(change: &Change) -> Option<(Phase, Action, VersionClass)> {
    use ChangeKind as Kind;
    let action = match change.kind() {
        Kind::Put | Kind::Copy | Kind::Complete | Kind::Marker | Kind::ExpiredMarker => Action::Put,
        Kind::PutTags | Kind::DeleteTags | Kind::Retention | Kind::LegalHold => Action::Update,
        Kind::Delete | Kind::Expired => Action::Remove,
        Kind::Replaced => Action::Replaced,
        Kind::Retained => return Some((Phase::Data, Action::Put, VersionClass::Retained)),
        Kind::Released => return Some((Phase::Deletes, Action::Remove, VersionClass::Retained)),
        Kind::Bucket | Kind::Unspecified => return None,
    };
    // Only a delete marker has no ETag.
    let class = class_of(&change.key, change.etag.is_empty());
    let adds = !change.etag.is_empty() && matches!(action, Action::Put | Action::Update);
    let phase = match class {
        VersionClass::Pointer if adds || log_folder(&change.key).is_some() => Phase::Pointers,
        VersionClass::Data if adds => Phase::Data,
        _ => Phase::Deletes,
    };
    Some((phase, action, class))
}

impl Session<'_> {
    /// A round, if one is due and possible, and a page of the comparison, if there is one.
    pub(super) async fn step(&mut self, is_round_due: bool) -> Result<()> {
        let began_ms = self.node.now_ms();
        let view = self.node.view().await?;
        let heads = self.node.logs.heads(&view).await?;
        let pass = self.checkpoint.comparison.as_ref().map(crate::wire::Comparison::pass);
        // Copying the data takes longest, and loses nothing by an overflow.
        if self.checkpoint.source != self.source
            || pass != Some(Pass::CopyData) && !self.is_log_intact(&heads).await?
        {
            return self.begin_comparison().await;
        }
        if is_round_due && pass.is_none_or(Pass::has_rounds) {
            let is_idle = heads.positions() == self.checkpoint.deletes
                && !self.is_behind(&view)
                && view.sharing_revision() <= self.checkpoint.revision
                && view.buckets_revision() == self.checkpoint.buckets_revision;
            if is_idle {
                self.checkpoint.as_of_ms = began_ms;
                self.acknowledge(&heads, &view).await?;
            } else {
                Box::pin(self.round()).await?;
            }
        }
        Box::pin(self.compare_page()).await
    }

    /// Whether every log has all rows after the checkpoint. It enrols a group that is new, and still empty.
    pub(super) async fn is_log_intact(&mut self, heads: &Heads) -> Result<bool> {
        let cursors = heads.positions_of(self.id());
        for (group, last) in heads.positions() {
            let checkpoint = &self.checkpoint;
            match (cursors.get(&group), checkpoint.deletes.get(&group), checkpoint.data.get(&group))
            {
                (Some(cursor), Some(oldest), Some(newest))
                    if cursor <= oldest && *newest <= last => {}
                (_, None, _) => {
                    self.node.start_log(self.id(), group).await?;
                    if self.node.logs.read(group, 0, 0).await?.last_order > 0 {
                        return Ok(false);
                    }
                    for phase in [Phase::Data, Phase::Pointers, Phase::Deletes] {
                        self.positions(phase).insert(group, 0);
                    }
                    self.save().await?;
                }
                _ => return Ok(false),
            }
        }
        Ok(true)
    }

    fn positions(&mut self, phase: Phase) -> &mut Positions {
        match phase {
            Phase::Data => &mut self.checkpoint.data,
            Phase::Pointers => &mut self.checkpoint.pointers,
            Phase::Deletes => &mut self.checkpoint.deletes,
        }
    }

    async fn cut(&mut self) -> Result<Cut> {
        let logs = &self.node.logs;
        for _ in 0..CUT_ATTEMPTS {
            let (began_ms, before) = (self.node.now_ms(), self.node.view().await?);
            let deletes = logs.heads(&before).await?.positions();
            let view = self.node.view().await?;
            let pointers = logs.heads(&before).await?.positions();
            let data = logs.heads(&before).await?;
            if !self.is_log_intact(&data).await? {
                return Err(overflow());
            }
            if logs.is_unchanged_since(&before).await? {
                return Ok(Cut { began_ms, deletes, view, pointers, data });
            }
        }
        Err(Error::failed("buckets or key ranges change too often"))
    }

    pub(super) async fn round(&mut self) -> Result<()> {
        let cut = self.cut().await?;
        let view = &cut.view;
        let gone = match view.buckets_revision() == self.checkpoint.buckets_revision {
            true => Vec::new(),
            false => self.send_buckets(view).await?,
        };
        self.checkpoint.last_order = cut.data.last_order();
        self.replay(view, Phase::Data, cut.data.positions()).await?;
        self.replay(view, Phase::Pointers, cut.pointers).await?;
        if self.is_behind(view) {
            self.send_rows(view, true).await?;
        }
        self.replay(view, Phase::Deletes, cut.deletes).await?;
        for bucket in gone {
            self.drop_bucket(bucket).await?;
        }
        let checkpoint = &mut self.checkpoint;
        (checkpoint.revision, checkpoint.buckets_revision, checkpoint.as_of_ms) =
            (view.revision(), view.buckets_revision(), cut.began_ms);
        self.save().await?;
        self.acknowledge(&cut.data, view).await
    }

    async fn acknowledge(&self, heads: &Heads, view: &ControlView) -> Result<()> {
        let (name, position) = (self.id().to_owned(), self.state.position);
        self.node.logs.advance(&name, &heads.positions_of(&name), &self.checkpoint.deletes).await?;
        if !view.cursors()?.iter().any(|cursor| cursor.name == name && cursor.position >= position)
        {
            self.node
                .change_site(site_command::Kind::Cursor(ControlCursor {
                    name,
                    position,
                    n_dropped: 0,
                }))
                .await?;
        }
        Ok(())
    }

    async fn replay(&mut self, view: &ControlView, phase: Phase, end: Positions) -> Result<()> {
        let mut reader = Reader::new(&self.node.logs, self.positions(phase).clone(), end.clone());
        while let Some(page) = reader.next().await? {
            if page.n_missed > 0 {
                return Err(overflow());
            }
            let (buckets, items) = self.select(view, phase, page.changes)?;
            for bucket in buckets.values() {
                self.send_bucket(bucket).await?;
            }
            let is_sent = !items.is_empty();
            if phase == Phase::Pointers {
                self.send(items, true).await?;
            } else {
                let (puts, others): (Vec<_>, _) = items.into_iter().partition(Item::is_put);
                let (retained, puts) = puts.into_iter().partition(Item::is_retained);
                // First, since a put may replace the version.
                self.send_retained(retained).await?;
                self.send(puts, false).await?;
                self.send(others, false).await?;
            }
            self.positions(phase).clone_from(reader.positions());
            // A pointer that is sent again after the deletes could name a file that is gone.
            if is_sent && (phase == Phase::Pointers || *reader.positions() != end) {
                self.save().await?;
            }
        }
        Ok(())
    }

    /// The buckets whose settings changed, and the items, of one phase.
    fn select(
        &self,
        view: &ControlView,
        phase: Phase,
        changes: Vec<Change>,
    ) -> Result<(BTreeMap<u64, BucketRef>, Vec<Item>)> {
        let (offset, mut included) = (view.site()?.bucket_offset, BTreeMap::new());
        let (mut buckets, mut items) = (BTreeMap::new(), Vec::new());
        for change in changes {
            let is_included = match included.get(&change.bucket_id) {
                Some(known) => *known,
                None => {
                    self.config().includes(&change.bucket)
                        && view
                            .bucket(&change.bucket)?
                            .is_some_and(|row| row.id.0 == change.bucket_id)
                }
            };
            included.insert(change.bucket_id, is_included);
            let class = classify(&change);
            let bucket =
                BucketRef { id: change.bucket_id.wrapping_sub(offset), name: change.bucket };
            match class {
                _ if !is_included => {}
                None if phase == Phase::Data => drop(buckets.insert(bucket.id, bucket)),
                Some((_, Action::Replaced, _)) if self.config().location.is_none() => {}
                // A pointer may name a file that is visible again.
                Some((own, action, class))
                    if own == phase
                        || change.is_undelete && (own, phase) == (Phase::Deletes, Phase::Data) =>
                {
                    items.push(Item {
                        action: action.into(),
                        bucket,
                        key: change.key,
                        commit_order: change.commit_order,
                        class: class.into(),
                        size: change.size,
                        ..Item::default()
                    })
                }
                _ => {}
            }
        }
        Ok((buckets, items))
    }
}

impl crate::Replication {
    /// From now on a group logs every change for this replica.
    pub(crate) async fn start_log(&self, id: &str, group: u32) -> Result<()> {
        let cursor = LogCursor {
            name: id.to_owned(),
            position: u64::MAX,
            scope: LogScope::All.into(),
            n_dropped: 0,
        };
        Ok(self.logs.change(group, Kind::Put(cursor)).await?)
    }
}

pub(super) fn overflow() -> Error {
    Error::failed("the change log has overflowed, so listings will be compared")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn files_go_before_pointers_and_what_hides_them_after() {
        use ChangeKind::{Delete, Expired, Marker, Put, Released, Retained};
        for (kind, key, phase) in [
            (Put, "t/part.parquet", Phase::Data),
            (Put, "t/_delta_log/_sidecars/a.parquet", Phase::Data),
            (Put, "t/metadata/snap-1.avro", Phase::Data),
            (Put, "t/my_delta_log/1.json", Phase::Data),
            (Put, "_delta_log/_last_checkpoint", Phase::Pointers),
            (Put, "t/metadata/v2.metadata.json", Phase::Pointers),
            // A table may be deleted and created again within one round.
            (Delete, "t/_delta_log/1.json", Phase::Pointers),
            (Marker, "t/_delta_log/1.json", Phase::Pointers),
            // The catalog may still name it.
            (Delete, "t/metadata/1-a.metadata.json", Phase::Deletes),
            (Marker, "t/metadata/1-a.metadata.json", Phase::Deletes),
            (Marker, "t/part.parquet", Phase::Deletes),
            (Expired, "t/part.parquet", Phase::Deletes),
            (Retained, "t/_delta_log/1.json", Phase::Data),
            (Released, "t/_delta_log/1.json", Phase::Deletes),
        ] {
            let etag = if kind == Marker { "" } else { "etag" }.to_owned();
            let change =
                Change { kind: kind.into(), key: key.to_owned(), etag, ..Change::default() };
            assert_eq!(classify(&change).unwrap().0, phase, "{kind:?} {key}");
        }
    }
}
