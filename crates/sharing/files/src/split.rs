//! Decodes a source file once for several copies. Each has the bytes that a rewrite of its own gives.
//!
//! The rows of all copies are collected first, and then encoded one copy after the other, because an open Parquet writer takes
//! tens of kilobytes per column. When memory runs out, the last copies are left for another pass.

use crate::job::Job;
use crate::located::Located;
use crate::output;
use crate::output::Output;
use arrow::array::RecordBatch;
use bytes::Bytes;
use lakeport_checksum::s3::Md5;
use lakeport_sharing_policy::filter::{Condition, FilterIndex};
use lakeport_table_read::Error;
use lakeport_table_read::low_level::Cancel;
use std::sync::Arc;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

/// For more copies, finding the parts of a file that none of them needs costs more than it is likely to save.
const SKIPPING_COPIES_MAX: usize = 16;

/// Memory is borrowed in steps of this size.
const STEP_BYTES: u32 = 4 << 20;

/// A complete copy. All of it is empty if no row is left.
#[derive(Default)]
pub struct Encoded {
    pub bytes: Bytes,
    pub etag: String,
    pub stats: String,
}

/// The memory of a pass: some of its own, and what it can borrow without waiting.
pub struct Memory {
    used: usize,
    granted: usize,
    pool: Arc<Semaphore>,
    borrowed: Vec<OwnedSemaphorePermit>,
}

impl Memory {
    pub fn new(own_bytes: usize, pool: &Arc<Semaphore>) -> Self {
        Self { used: 0, granted: own_bytes, pool: Arc::clone(pool), borrowed: Vec::new() }
    }

    /// Drops the last copies until the others fit.
    fn shed(&mut self, copies: &mut Vec<Collected<'_>>) {
        while self.used > self.granted {
            if let Ok(step) = Arc::clone(&self.pool).try_acquire_many_owned(STEP_BYTES) {
                self.granted += step.num_permits();
                self.borrowed.push(step);
            } else if let Some(last) = copies.pop() {
                self.used -= last.n_bytes;
            } else {
                return;
            }
        }
    }
}

struct Collected<'a> {
    output: Output<'a>,
    rows: Vec<RecordBatch>,
    n_bytes: usize,
}

/// The copies of the first jobs, as many as fit in memory, which may be none. All jobs must read the same columns of one file.
/// An error may concern only one of them. Blocks.
pub fn split(
    jobs: &[Arc<Job>],
    memory: &mut Memory,
    cancel: &Cancel,
) -> Result<Vec<Encoded>, Error> {
    let sources: Vec<Located<'_>> = jobs.iter().map(|job| job.located(cancel)).collect();
    let mut copies = Vec::new();
    for (source, job) in sources.iter().zip(jobs) {
        let output = Output::new(source, &job.selection)?;
        copies.push(Collected { output, rows: Vec::new(), n_bytes: 0 });
    }
    collect(&sources, &mut copies, memory)?;
    let mut encoded = Vec::new();
    let mut footer = None;
    while !copies.is_empty() {
        let Collected { output, rows, n_bytes } = copies.remove(0);
        // Its pages are touched only as the rows are freed.
        let mut bytes = Vec::<u8>::with_capacity(n_bytes);
        let stats = output::encode(output.source, &mut footer, &mut bytes, |each| {
            rows.into_iter().try_for_each(each)
        })?;
        bytes.shrink_to_fit();
        memory.used = memory.used - n_bytes + bytes.len();
        memory.shed(&mut copies);
        let stats = stats.unwrap_or_default();
        encoded.push(Encoded { bytes: bytes.into(), stats, ..Encoded::default() });
    }
    encoded.chunks_mut(Md5::lanes()).for_each(add_etags);
    Ok(encoded)
}

fn collect(
    sources: &[Located<'_>],
    copies: &mut Vec<Collected<'_>>,
    memory: &mut Memory,
) -> Result<(), Error> {
    let Some(first) = sources.first() else {
        return Ok(());
    };
    let filters: Vec<&[Condition]> =
        sources.iter().map(|source| source.plan.conditions.as_slice()).collect();
    let index = FilterIndex::new(&filters);
    let skipping = if filters.len() <= SKIPPING_COPIES_MAX { filters } else { Vec::new() };
    let decoded = output::decode(first, skipping, &mut |batch| {
        for (at, candidates) in index.candidates(&batch.columns)?.into_iter().enumerate() {
            let has_rows = candidates.as_ref().is_none_or(|rows| !rows.is_empty());
            let Some(copy) = copies.get_mut(at).filter(|_| has_rows) else {
                continue;
            };
            let rows = copy.output.rows(&batch, candidates)?;
            if rows.num_rows() > 0 {
                let n_bytes = rows.get_array_memory_size();
                copy.rows.push(rows);
                copy.n_bytes += n_bytes;
                memory.used += n_bytes;
                memory.shed(copies);
            }
        }
        if copies.is_empty() { Err(Error::Cancelled) } else { Ok(()) }
    });
    if copies.is_empty() { Ok(()) } else { decoded }
}

/// Hashes several files side by side, in about the time of one.
fn add_etags(files: &mut [Encoded]) {
    let mut hashers = vec![Md5::new(); files.len()];
    let mut lanes: Vec<(&mut Md5, &[u8])> =
        hashers.iter_mut().zip(files.iter().map(|file| &file.bytes[..])).collect();
    while !lanes.is_empty() {
        Md5::update_many(&mut lanes);
        lanes.retain(|(_, rest)| !rest.is_empty());
    }
    for (file, hasher) in files.iter_mut().zip(hashers).filter(|(file, _)| !file.bytes.is_empty()) {
        file.etag = hasher.finish().to_hex();
    }
}
