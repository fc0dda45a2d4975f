//! Control rows in a copy in S3: segments of changes, which one small object commits.

use super::Archive;
use crate::error::{Error, Result};
use crate::node::run_all;
use crate::rows::{digest, take_page};
use crate::versions::ITEMS_AT_ONCE;
use crate::wire::{CopyLane, Rows};
use bytes::Bytes;
use futures::FutureExt;
use lakeport_proto::control::{Lane, ReplicatedRow};
use std::collections::BTreeMap;

/// Segments since the last compaction at which a lane is compacted again.
const SEGMENTS_MAX: u64 = 200;

fn name_of(lane: Lane) -> &'static str {
    match lane {
        Lane::Access => "access",
        Lane::Catalog => "catalog",
    }
}

impl Archive {
    pub(crate) async fn lane(&self, lane: Lane) -> Result<CopyLane> {
        Ok(self.read(name_of(lane)).await?.unwrap_or_default())
    }

    /// All rows of a lane, in memory.
    pub(crate) async fn rows(&self, lane: &CopyLane) -> Result<BTreeMap<Bytes, Bytes>> {
        let mut all = BTreeMap::new();
        for names in lane.segments.chunks(ITEMS_AT_ONCE) {
            let work = names.iter().map(|name| self.read::<Rows>(name).boxed()).collect();
            for segment in run_all(ITEMS_AT_ONCE, work).await? {
                for row in segment
                    .ok_or_else(|| Error::failed("a segment of the copy's metadata is missing"))?
                    .rows
                {
                    match row.value {
                        Some(value) => all.insert(row.key, value),
                        None => all.remove(&row.key),
                    };
                }
            }
        }
        Ok(all)
    }

    pub(super) async fn row_digests(&self, lane: Lane) -> Result<Vec<ReplicatedRow>> {
        let rows = self.rows(&self.lane(lane).await?).await?;
        rows.into_iter().map(|(key, value)| digest(key, value)).collect()
    }

    async fn write_segment(&self, lane: Lane, rows: Vec<ReplicatedRow>) -> Result<Option<String>> {
        if rows.is_empty() {
            return Ok(None);
        }
        let name = format!("rows/{}/{:016x}", name_of(lane), self.gateway.random().next_u64());
        self.write(&name, &Rows { rows, ..Rows::default() }).await?;
        Ok(Some(name))
    }

    pub(super) async fn write_rows(&self, rows: Rows) -> Result<()> {
        let lane = rows.lane();
        let segment = self.write_segment(lane, rows.rows).await?;
        self.staged.lock().entry(lane).or_default().extend(segment);
        let Some(counters) = rows.commit else {
            return Ok(());
        };
        let mut stored = CopyLane {
            state: rows.state,
            feature_level: rows.feature_level,
            counters,
            ..self.lane(lane).await?
        };
        stored.segments.extend(self.staged.lock().remove(&lane).unwrap_or_default());
        self.write(name_of(lane), &stored).await?;
        match stored.segments.len() as u64 > 2 * stored.n_compacted + SEGMENTS_MAX {
            true => self.compact(lane, stored).await,
            false => Ok(()),
        }
    }

    async fn compact(&self, lane: Lane, mut stored: CopyLane) -> Result<()> {
        let mut rows = self
            .rows(&stored)
            .await?
            .into_iter()
            .map(|(key, value)| Ok(ReplicatedRow { key, value: Some(value) }));
        let former = self.list(&format!("rows/{}", name_of(lane)), "", usize::MAX).await?;
        stored.segments.clear();
        while let Some(name) = self.write_segment(lane, take_page(&mut rows)?.0).await? {
            stored.segments.push(name);
        }
        stored.n_compacted = stored.segments.len() as u64;
        self.write(name_of(lane), &stored).await?;
        let work = former.iter().map(|name| self.delete(name).boxed()).collect();
        run_all(ITEMS_AT_ONCE, work).await.map(drop)
    }
}
