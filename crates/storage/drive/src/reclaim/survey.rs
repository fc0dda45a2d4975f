use crate::drive::Drive;
use crate::error::Error;
use crate::extent::{ExtentRecord, Kind};
use crate::map::Liveness;
use crate::recovery::read_tombstones;
use crate::segment::{Segment, read_directory};
use lakeport_types::ShardId;
use std::collections::BTreeSet;

#[derive(Default)]
pub(super) struct Survey {
    pub(super) live: Vec<ExtentRecord>,
    /// Whether a shard that is being written lies in it.
    pub(super) has_open: bool,
    /// Neither live nor open, and no needed tombstones. As they lie.
    pub(super) dead: Vec<ExtentRecord>,
    /// Tombstones that must be kept, with their number.
    pub(super) tombstones: Vec<(u64, Vec<ShardId>)>,
    /// All shards that lie or lay in it.
    pub(super) shards: BTreeSet<ShardId>,
}

impl Drive {
    /// Looks through a sealed segment; `None` when its directory is damaged.
    pub(super) async fn survey(&self, segment: &Segment) -> Result<Option<Survey>, Error> {
        let directory =
            read_directory(&self.device, &self.keyring, segment.header, segment.file()).await?;
        let Some((_, records)) = directory else {
            return Ok(None);
        };
        let mut survey = Survey::default();
        let (tombstones, extents): (Vec<_>, Vec<_>) =
            records.into_iter().partition(|record| record.kind == Kind::Tombstones);
        for record in tombstones {
            match read_tombstones(self, segment.file(), &record).await? {
                Some(shards) => {
                    let number = record.instance;
                    let asking = self.map.ask(move |map| map.needs_tombstone(&shards, number));
                    let needed = asking.await?;
                    if needed.is_empty() {
                        survey.dead.push(record)
                    } else {
                        survey.tombstones.push((number, needed))
                    }
                }
                // Punched, or damaged: nothing is left to be kept.
                None => survey.dead.push(record),
            }
        }
        let classifying = self.map.ask(move |map| {
            let mut classified = Vec::new();
            for record in extents {
                classified.push((map.liveness(&record)?, record));
            }
            Ok(classified)
        });
        for (liveness, record) in classifying.await? {
            survey.shards.insert(record.shard);
            match liveness {
                Liveness::Live => survey.live.push(record),
                Liveness::Open => survey.has_open = true,
                Liveness::Dead => survey.dead.push(record),
            }
        }
        survey.dead.sort_by_key(|record| record.location.offset);
        Ok(Some(survey))
    }
}
