//! Serves rewritten files while the cache can't be written.
//!
//! A query still rewrites each file, to learn its size and ETag, and the URL carries the entry. Whichever node gets the URL writes
//! the units that a range needs again: a whole copy, or some row groups of a patch. Small units stay in its memory, since clients
//! read them in several ranges, and large ones are [streamed](crate::streamed). Nothing goes to a temporary file.

use crate::cache::{gone, store_error};
use crate::entry::{Entry, Written};
use crate::job::{Job, counted};
use crate::resources::Resources;
use crate::streamed::stream_unit;
use crate::unit::{Digest, Unit};
use crate::unstored::{Kept, Name, Outline, UNIT_BYTES_MAX};
use futures::future::{BoxFuture, Shared};
use futures::{FutureExt, StreamExt, TryStreamExt, stream};
use lakeport_table_read::{Body, Error, StoreError};
use std::ops::Range;
use std::sync::{Arc, Weak};

impl Job {
    /// Computes the size, ETag and statistics of the copy without storing it.
    pub async fn measure(self: &Arc<Self>) -> Result<Written, Error> {
        let resources = &self.context.resources;
        if let Some(known) = resources.unstored.measured.get(&self.id) {
            return Ok(known);
        }
        let _permit = resources.permits.rewrite().await;
        Ok(Box::pin(self.write_in_memory()).await?.0)
    }

    /// Writes the whole file or, with `run`, some of its row groups. Returns the result with its last bytes.
    async fn collect(self: &Arc<Self>, run: Option<&Unit>) -> Result<(Written, Kept), Error> {
        let rows = run.and_then(|unit| unit.rows.as_ref());
        let mut digest = Digest::new(rows);
        let mut kept = Kept::starting_at(run.map_or(0, Unit::origin));
        let (rewrite, mut pieces) = self.start_unit(rows);
        let write = async {
            let collect = async {
                while let Some(piece) = pieces.recv().await {
                    digest.update(&piece);
                    kept.push(piece);
                }
            };
            let (written, ()) = tokio::join!(rewrite, collect);
            let size = kept.bytes.end - run.map_or(0, Unit::origin);
            let complete = |written| Written { size, etag: digest.finish(), ..written };
            Ok(written?.map_or_else(Written::default, complete))
        };
        let written = counted(Box::pin(write)).await?;
        self.context.resources.unstored.mark_used();
        Ok((written, kept))
    }

    /// Writes the whole file, and keeps the units that are still in memory at its end. A patch comes with its outline, and a
    /// small copy with its bytes.
    async fn write_in_memory(self: &Arc<Self>) -> Result<(Written, Remainder), Error> {
        let unstored = &self.context.resources.unstored;
        let (mut written, end) = self.collect(None).await?;
        let name = Name { id: self.id.clone(), etag: written.etag.clone() };
        let keep = |bytes: Range<u64>| {
            let kept = end.cut(bytes)?;
            unstored.units.insert((name.clone(), kept.bytes.start), Arc::clone(&kept));
            Some(kept)
        };
        let runs = std::mem::take(&mut written.row_groups);
        let mut remainder = Remainder::default();
        if let Some(last) = runs.last() {
            let tail = end.cut(last.bytes.end..written.size);
            runs.iter().for_each(|run| drop(keep(run.bytes.clone())));
            let outline = Arc::new(Outline { runs, tail });
            unstored.outlines.insert(name, Arc::clone(&outline));
            remainder.outline = Some(outline);
        } else {
            remainder.copy = keep(0..written.size);
        }
        unstored.measured.insert(self.id.clone(), written.clone());
        Ok((written, remainder))
    }
}

/// What a rewrite in memory leaves. The caches may have evicted it already.
#[derive(Default)]
struct Remainder {
    outline: Option<Arc<Outline>>,
    copy: Option<Arc<Kept>>,
}

/// A copy or a patch that was listed, as a node serves it without the cache.
pub struct UnstoredFile {
    resources: Arc<Resources>,
    name: Name,
    size: u64,
    is_patch: bool,
    job: Shared<BoxFuture<'static, Result<Arc<Job>, Error>>>,
}

impl UnstoredFile {
    /// `job` is awaited only if bytes are missing from memory.
    pub fn new(
        resources: &Arc<Resources>,
        id: &str,
        entry: &Entry,
        job: BoxFuture<'static, Result<Arc<Job>, Error>>,
    ) -> Arc<Self> {
        Arc::new(Self {
            resources: Arc::clone(resources),
            name: Name { id: id.to_owned(), etag: entry.etag.clone() },
            size: entry.size,
            is_patch: entry.patched.is_some(),
            job: job.shared(),
        })
    }

    /// Whether a range can be read without writing anything again.
    pub fn is_in_memory(&self, range: &Range<u64>) -> bool {
        let outline = self.resources.unstored.outlines.get(&self.name);
        (outline.is_some() || !self.is_patch)
            && self.units(outline.as_deref(), range).iter().all(|unit| self.kept(unit).is_some())
    }

    /// Reads a range. It fails, or its body does, unless the bytes are those that were listed.
    pub async fn read(self: Arc<Self>, range: Range<u64>) -> Result<Body, Error> {
        let outline = if self.is_patch { Some(Box::pin(self.outline()).await?) } else { None };
        let mut units = self.units(outline.as_deref(), &range).into_iter();
        let open = move |unit: Unit| {
            let range = range.start.max(unit.bytes.start)..range.end.min(unit.bytes.end);
            Arc::clone(&self).read_unit(unit, range).boxed()
        };
        let Some(first) = units.next() else {
            return Ok(stream::empty().boxed());
        };
        let first = open(first).await?;
        let rest = stream::iter(units).then(open).map_err(store_error).try_flatten();
        Ok(first.chain(rest).boxed())
    }

    /// Returns the units that have bytes of a range.
    fn units(&self, outline: Option<&Outline>, range: &Range<u64>) -> Vec<Unit> {
        let overlaps = |bytes: &Range<u64>| bytes.start.max(range.start) < bytes.end.min(range.end);
        let runs = outline.map(|outline| &outline.runs[..]).unwrap_or_default();
        let rest = runs.last().map_or(0, |last| last.bytes.end)..self.size;
        let runs = runs.iter().filter(|run| overlaps(&run.bytes)).map(Unit::of_run);
        let rest = overlaps(&rest).then(|| Unit::of_file(rest, &self.name.etag));
        runs.chain(rest).collect()
    }

    fn kept(&self, unit: &Unit) -> Option<Arc<Kept>> {
        let unstored = &self.resources.unstored;
        let kept = if self.is_patch && unit.rows.is_none() {
            unstored.outlines.get(&self.name)?.tail.clone()
        } else {
            unstored.units.get(&(self.name.clone(), unit.bytes.start))
        };
        kept.inspect(|_| unstored.mark_used())
    }

    /// Returns the outline of a patch. A node that lacks it writes the whole patch once.
    async fn outline(&self) -> Result<Arc<Outline>, Error> {
        let known = || self.resources.unstored.outlines.get(&self.name);
        if let Some(outline) = known() {
            return Ok(outline);
        }
        let job = self.job.clone().await?;
        let _permit = self.resources.permits.rewrite().await;
        // Another range may have been first.
        match known() {
            Some(outline) => Ok(outline),
            None => self.write_whole(&job).await?.outline.ok_or_else(|| gone(&self.name.id)),
        }
    }

    async fn write_whole(&self, job: &Arc<Job>) -> Result<Remainder, Error> {
        let (written, remainder) = job.write_in_memory().await?;
        if written.etag == self.name.etag { Ok(remainder) } else { Err(gone(&self.name.id)) }
    }

    /// Writes a small unit into memory, at the pace of the node and not of a client.
    async fn write_unit(&self, unit: &Unit) -> Result<Arc<Kept>, Error> {
        let job = self.job.clone().await?;
        let _permit = self.resources.permits.rewrite().await;
        // Another range may have been first.
        if let Some(kept) = self.kept(unit) {
            return Ok(kept);
        }
        let kept = if unit.rows.is_some() {
            let (written, kept) = job.collect(Some(unit)).await?;
            let kept = (written.etag == unit.hash).then(|| Arc::new(kept));
            let key = (self.name.clone(), unit.bytes.start);
            kept.inspect(|kept| self.resources.unstored.units.insert(key, Arc::clone(kept)))
        } else {
            let Remainder { outline, copy } = self.write_whole(&job).await?;
            copy.or_else(|| outline?.tail.clone())
        };
        kept.ok_or_else(|| gone(&self.name.id))
    }

    async fn read_unit(self: Arc<Self>, unit: Unit, range: Range<u64>) -> Result<Body, Error> {
        let kept = match self.kept(&unit) {
            Some(kept) => kept,
            None if unit.bytes.end - unit.bytes.start <= UNIT_BYTES_MAX => {
                Box::pin(self.write_unit(&unit)).await?
            }
            None => return Ok(stream_unit(self.job.clone().await?, unit, range)),
        };
        // Most ranges end here, even if the unit is evicted at once.
        let first = kept.parts(range.clone()).next().unwrap_or_default();
        let range = range.start + first.len() as u64..range.end;
        let reader = KeptReader { file: self, unit, kept: Arc::downgrade(&kept), range };
        let rest = stream::try_unfold(reader, KeptReader::next).try_flatten();
        Ok(stream::iter([Ok(first)]).chain(rest).boxed())
    }
}

/// Reads a unit from memory piece by piece, and streams what is left if it is evicted meanwhile.
struct KeptReader {
    file: Arc<UnstoredFile>,
    unit: Unit,
    kept: Weak<Kept>,
    range: Range<u64>,
}

impl KeptReader {
    async fn next(mut self) -> Result<Option<(Body, Self)>, StoreError> {
        if self.range.is_empty() {
            return Ok(None);
        }
        let kept = self.kept.upgrade().or_else(|| self.file.kept(&self.unit));
        let body = if let Some(part) = kept.and_then(|kept| kept.parts(self.range.clone()).next()) {
            self.range.start += part.len() as u64;
            stream::iter([Ok(part)]).boxed()
        } else {
            let job = self.file.job.clone().await.map_err(store_error)?;
            stream_unit(job, self.unit.clone(), std::mem::take(&mut self.range))
        };
        Ok(Some((body, self)))
    }
}
