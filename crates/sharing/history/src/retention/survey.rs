//! Finds out what each retained object is needed for.

use crate::retention::error::unavailable;
use crate::retention::locations::{Locations, table_by_id};
use crate::retention::needs::PromisedFiles;
use lakeport_metadata::control::{ControlView, SharedTable};
use lakeport_object::{BucketHandle, Engine, ObjectInfo, RetainedName};
use lakeport_sharing_files::folder_of;
use lakeport_table_read::Error;
use lakeport_types::TimestampMs;
use std::collections::HashMap;
use uuid::Uuid;

/// Retained objects that are checked together. Each check reads all promised versions of a table that has had a commit since
/// the last one, which a streaming writer's table always has.
const CHECKED_AT_ONCE: usize = 50_000;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Need {
    None,
    /// Needed by a stream, or by a version that a publication has superseded.
    Stream,
    /// Needed by the published or a pending version of a pinned or delayed table.
    Published,
}

/// The needs that count besides [`Need::Published`].
#[derive(Clone, Copy)]
pub(super) struct Keep<'a> {
    pub(super) superseded: bool,
    /// Streams keep only what was removed after this time.
    pub(super) streams_after: TimestampMs,
    /// The [`folder_of`] a table that keeps nothing at all.
    pub(super) erased: Option<&'a str>,
    /// Whether snapshot chains keep the links of released files, as they do after an erasure.
    pub(super) links: bool,
}

impl Keep<'_> {
    pub(super) const PUBLISHED: Self = Self {
        superseded: false,
        streams_after: TimestampMs(u64::MAX),
        erased: None,
        links: false,
    };

    /// Nothing ages while the cluster time is paused.
    pub(super) fn promised(view: &ControlView) -> Self {
        let now = view.cluster_time().unwrap_or_default();
        Self {
            superseded: true,
            streams_after: TimestampMs(now.0.saturating_sub(view.history_window_ms())),
            erased: None,
            links: false,
        }
    }
}

/// The deleted files that shares retain, before erasure coding.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct RetainedBytes {
    /// Bytes for published and pending versions. They never give way.
    pub published: u64,
    pub for_streams: u64,
}

/// A walk over the retained objects with a prefix.
pub(super) struct Survey<'a> {
    engine: &'a Engine,
    promised: &'a PromisedFiles,
    bucket: &'a BucketHandle,
    prefix: &'a str,
    keep: Keep<'a>,
    /// The only share whose tables count.
    share: Option<Uuid>,
    after: Option<RetainedName>,
    is_done: bool,
}

impl<'a> Survey<'a> {
    pub(super) fn new(
        engine: &'a Engine,
        promised: &'a PromisedFiles,
        bucket: &'a BucketHandle,
        prefix: &'a str,
        keep: Keep<'a>,
    ) -> Self {
        Self { engine, promised, bucket, prefix, keep, share: None, after: None, is_done: false }
    }

    /// Counts only the tables of one share, if one is given.
    pub(super) fn of_share(self, share: Option<Uuid>) -> Self {
        Self { share, ..self }
    }

    /// Tables are read after the objects were listed, so every version that had one of them is known.
    pub(super) async fn next(&mut self) -> Result<Option<Vec<(ObjectInfo, Need)>>, Error> {
        let mut objects = Vec::new();
        while !self.is_done && objects.len() < CHECKED_AT_ONCE {
            let page = self
                .engine
                .list_retained(self.bucket, self.prefix, self.after.as_ref())
                .await
                .map_err(unavailable)?;
            objects.extend(page.objects.into_iter().map(|object| (object, Need::None)));
            (self.is_done, self.after) = (page.next.is_none(), page.next);
        }
        if objects.is_empty() {
            return Ok(None);
        }
        let view = self.promised.versions.catalog().await?;
        let locations = Locations::read(&view)?;
        let mut by_table = HashMap::<_, Vec<usize>>::new();
        for (at, (object, _)) in objects.iter().enumerate() {
            for id in locations.around(self.bucket.name.as_str(), &object.key) {
                by_table.entry(id).or_default().push(at);
            }
        }
        for (id, inside) in by_table {
            if let Some(table) = table_by_id(&view, id)?
                && Some(&*folder_of(&table.source)) != self.keep.erased
                && (self.share.is_none()
                    || self.share == view.table_by_id(id)?.map(|found| found.share))
            {
                Box::pin(self.add_needs(&view, &table, &mut objects, &inside)).await?;
            }
        }
        Ok(Some(objects))
    }

    /// A table that can't be read is taken to need all objects in its locations.
    async fn add_needs(
        &self,
        view: &ControlView,
        table: &SharedTable,
        objects: &mut [(ObjectInfo, Need)],
        inside: &[usize],
    ) -> Result<(), Error> {
        let bucket = self.bucket.name.as_str();
        let Keep { superseded, streams_after, .. } = self.keep;
        for (need, promised, removed_after) in [
            (Need::Published, vec![view.held(table, false)], None),
            (Need::Stream, Vec::from_iter(superseded.then(|| view.held(table, true))), None),
            (Need::Stream, view.promised_to_streams(table)?, Some(streams_after)),
        ] {
            let mut open = inside.to_vec();
            open.retain(|at| {
                objects[*at].1 < need
                    && (removed_after.is_none() || objects[*at].0.removed > removed_after)
            });
            if open.is_empty() || promised.iter().all(|part| part.is_empty()) {
                continue;
            }
            let all = self.promised.needs(view, table, &promised).await.inspect_err(|error| {
                tracing::warn!(%error, bucket, table = table.name, "a shared table can't be read, so all its deleted files stay retained");
            });
            for at in open {
                if all.as_ref().map_or(true, |all| {
                    all.iter().any(|needs| needs.has_object(bucket, (&objects[at].0).into()))
                }) {
                    objects[at].1 = need;
                }
            }
        }
        Ok(())
    }
}
