use crate::drive::Drive;
use crate::error::Error;
use crate::extent::{ExtentRecord, Kind};
use crate::map::{ExtentMap, Liveness, Mark};
use crate::segment::{FIRST_EXTENT, Found, Phase, Scanner, Segment, write_directory};
use lakeport_env::{ALIGN, AlignedBuf, round_up};
use std::sync::Arc;

/// Unused space behind the extents is worth a punch from this size on.
const TRIM_BYTES: u64 = 64 * 1024;

struct Contents {
    records: Vec<ExtentRecord>,
    /// Where the last extent ends.
    end: u64,
    /// Space before that in which nothing lies that anybody knows of: offset and length.
    gaps: Vec<(u64, u64)>,
}

impl Drive {
    /// Seals a full segment without making anybody wait.
    pub(crate) fn seal_soon(self: &Arc<Self>, segment: Arc<Segment>) {
        let drive = self.clone();
        self.spawn(async move {
            let number = segment.number();
            if let Err(error) = drive.seal(&segment).await {
                // Maintenance tries again; until then a start scans the segment.
                tracing::warn!(%error, segment = number, "could not seal a segment; will retry");
            }
        });
    }

    /// Writes the directory of a segment that takes no more extents, and gives back the space
    /// behind them.
    ///
    /// # Durability
    /// When `Ok`, extents, directory and footer are durable.
    pub(crate) async fn seal(&self, segment: &Arc<Segment>) -> Result<(), Error> {
        segment.close();
        segment.all_settled().await;
        let _one_at_a_time = self.sealing.lock().await;
        if segment.phase() == Phase::Sealed {
            return Ok(());
        }
        let contents = match segment.records() {
            Some(records) => Contents { records, end: segment.used(), gaps: Vec::new() },
            None => self.contents_left_over(segment).await?,
        };
        let records = &contents.records;
        let end = contents.end;
        let unused = directory_offset(segment, records).saturating_sub(end);
        // A recycled segment has deleted bytes there, which no punch of a dead extent would reach.
        if (1..TRIM_BYTES).contains(&unused) {
            let zeros = AlignedBuf::zeroed(usize::try_from(unused).unwrap_or(ALIGN));
            self.device.write(segment.file(), end, zeros).await?;
        }
        write_directory(&self.device, &self.keyring, segment, records, end).await?;
        let mut gaps = 0;
        for (offset, len) in &contents.gaps {
            gaps += self.give_back(segment, *offset, *len).await?;
        }
        let trimmed =
            if unused >= TRIM_BYTES { self.give_back(segment, end, unused).await? } else { 0 };
        let mark = Mark {
            used: (segment.number(), segment.incarnation()),
            upto: end,
            end,
            sealed: true,
            gaps,
            trimmed,
        };
        self.map.change(move |map| map.mark(mark)).await?;
        segment.set_sealed();
        self.segments.let_go(segment);
        self.close_idle_files();
        Ok(())
    }

    /// What lies in a segment that an earlier boot left unsealed: the extents that the map knows
    /// of, now that the start has settled what it found. Not what a scan would find now: a write
    /// that was under way when the process was killed may have landed since, and must not come to
    /// boot at a later start, after everybody was told that it is not there.
    async fn contents_left_over(&self, segment: &Segment) -> Result<Contents, Error> {
        let scanner = Scanner {
            device: &self.device,
            keyring: &self.keyring,
            header: segment.header,
            file: segment.file(),
        };
        let report = scanner.scan(FIRST_EXTENT).await?;
        let found = report.found;
        let asking = self.map.ask(move |map| known_extents(map, found));
        let (records, live) = asking.await?;
        let mut contents =
            Contents { records: Vec::new(), end: report.end.max(segment.used()), gaps: Vec::new() };
        let mut reached = FIRST_EXTENT;
        for record in records {
            contents.add_gap(reached, record.location.offset);
            reached = record.end();
            contents.records.push(record);
        }
        contents.add_gap(reached, contents.end);
        // Behind a damaged header, which the scan does not find, there may be good bytes that the
        // map still leads to.
        let used = (segment.number(), segment.incarnation());
        let all_found = self.map.segment(used).is_some_and(|row| row.live == live);
        if !all_found {
            self.device.count_bitrot();
            tracing::warn!(segment = segment.number(), "live extents have damaged headers");
            contents.gaps.clear();
        }
        Ok(contents)
    }

    /// Punches a range. Returns how much came back.
    async fn give_back(&self, segment: &Segment, offset: u64, len: u64) -> Result<u64, Error> {
        if self.device.punch(segment.file(), offset, len).await? { Ok(len) } else { Ok(0) }
    }
}

/// Those of the extents that the map knows of, and the bytes that the live ones take.
fn known_extents(map: &ExtentMap, found: Vec<Found>) -> Result<(Vec<ExtentRecord>, u64), Error> {
    let mut known = Vec::new();
    let mut live = 0;
    for found in found {
        let record = found.record;
        let is_known = match record.kind {
            Kind::Data | Kind::Trailer => match map.liveness(&record)? {
                Liveness::Live => {
                    live += record.footprint();
                    true
                }
                Liveness::Open => true,
                // A directory vouches for what it lists, so nothing torn goes into it.
                Liveness::Dead => found.whole && map.is_stale(&record)?,
            },
            Kind::Tombstones => {
                let needed = map.needs_tombstone(&found.tombstones, record.instance)?;
                !needed.is_empty()
            }
        };
        if is_known {
            known.push(record);
        }
    }
    Ok((known, live))
}

impl Contents {
    fn add_gap(&mut self, from: u64, to: u64) {
        if from < to {
            self.gaps.push((from, to - from));
        }
    }
}

fn directory_offset(segment: &Segment, records: &[ExtentRecord]) -> u64 {
    let directory: usize = records.iter().map(ExtentRecord::encoded_len).sum();
    segment.header.len - (round_up(directory) + ALIGN) as u64
}
