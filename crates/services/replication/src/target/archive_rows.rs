//! Control rows in an off-site backup: segments of changes, which one small object commits.

use super::archive::{Archive, damaged, if_intact};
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
    /// A lost one is empty, so that the primary sends all its rows again.
    pub(crate) async fn lane(&self, lane: Lane) -> Result<CopyLane> {
        Ok(if_intact(self.read(name_of(lane)).await)?.unwrap_or_default())
    }

    /// When the copy's primary last committed the access lane, which each of its heartbeats does.
    pub(crate) async fn last_heartbeat_ms(&self) -> Result<u64> {
        self.modified_ms(name_of(Lane::Access)).await
    }

    /// All rows of a lane, in memory.
    pub(crate) async fn rows(&self, lane: &CopyLane) -> Result<BTreeMap<Bytes, Bytes>> {
        match self.readable_rows(lane).await? {
            (rows, true) => Ok(rows),
            _ => Err(damaged("a segment of the copy's metadata is missing or damaged")),
        }
    }

    /// The rows of the intact segments, and whether those are all.
    async fn readable_rows(&self, lane: &CopyLane) -> Result<(BTreeMap<Bytes, Bytes>, bool)> {
        let mut all = BTreeMap::new();
        let mut is_complete = true;
        for names in lane.segments.chunks(ITEMS_AT_ONCE) {
            let work =
                names.iter().map(|name| self.read::<Rows>(name).map(if_intact).boxed()).collect();
            for segment in run_all(ITEMS_AT_ONCE, work).await? {
                is_complete &= segment.is_some();
                for row in segment.unwrap_or_default().rows {
                    match row.value {
                        Some(value) => all.insert(row.key, value),
                        None => all.remove(&row.key),
                    };
                }
            }
        }
        Ok((all, is_complete))
    }

    pub(super) async fn access_rows(&self, keys: Vec<Bytes>) -> Result<Vec<ReplicatedRow>> {
        let (all, _) = self.readable_rows(&self.lane(Lane::Access).await?).await?;
        Ok(keys
            .into_iter()
            .map(|key| ReplicatedRow { value: all.get(&key).cloned(), key })
            .collect())
    }

    pub(super) async fn row_digests(&self, lane: Lane) -> Result<Vec<ReplicatedRow>> {
        let (rows, _) = self.readable_rows(&self.lane(lane).await?).await?;
        self.compared.lock().insert(lane);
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
        let former = self.lane(lane).await?;
        let is_compared = self.compared.lock().remove(&lane);
        if former == CopyLane::default() && !is_compared {
            // The next session sends all rows.
            return Err(Error::failed(format!("the copy has lost its object '{}'", name_of(lane))));
        }
        // The primary has then sent whatever the intact segments lack.
        let is_repaired =
            is_compared && former.state.source != rows.state.source && !former.segments.is_empty();
        let mut stored =
            CopyLane { state: rows.state, feature_level: rows.feature_level, counters, ..former };
        stored.segments.extend(self.staged.lock().remove(&lane).unwrap_or_default());
        if is_repaired {
            return self.compact(lane, self.readable_rows(&stored).await?.0, stored).await;
        }
        self.write(name_of(lane), &stored).await?;
        if stored.segments.len() as u64 > 2 * stored.n_compacted + SEGMENTS_MAX {
            self.compact(lane, self.rows(&stored).await?, stored).await
        } else {
            Ok(())
        }
    }

    async fn compact(
        &self,
        lane: Lane,
        rows: BTreeMap<Bytes, Bytes>,
        mut stored: CopyLane,
    ) -> Result<()> {
        let mut rows =
            rows.into_iter().map(|(key, value)| Ok(ReplicatedRow { key, value: Some(value) }));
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
