//! Decodes a source file once for several copies. Each has the bytes that a rewrite of its own gives.
//!
//! A worker collects the rows of all copies first, and then encodes one copy after the other, because an open Parquet writer takes
//! tens of kilobytes per column. When memory runs out, the last copies are left for another pass.

use crate::job::Job;
use crate::located::Located;
use crate::note::{Note, pipe};
use crate::output;
use crate::output::Output;
use crate::plan::Plan;
use crate::tasks::{Input, receive};
use arrow::array::RecordBatch;
use bytes::Bytes;
use lakeport_fair_queue::{FairQueue, Party, Permit};
use lakeport_object::blake3_etag;
use lakeport_sharing_policy::filter::{Condition, FilterIndex};
use lakeport_sharing_policy::internal;
use lakeport_table_read::Error;
use lakeport_table_read::low_level::Cancel;
use lakeport_table_read::worker::{Host, Task};
use serde::{Deserialize, Serialize};
use std::sync::Arc;

/// For more copies, finding the parts of a file that none of them needs costs more than it is likely to save.
const SKIPPING_COPIES_MAX: usize = 16;

/// Memory is borrowed in steps of this size.
const STEP_BYTES: usize = 4 << 20;

/// Memory for the plans and deletion vectors of a pass. It limits the copies of a very wide table.
const INPUT_BYTES_MAX: usize = 64 << 20;

/// A pass collects rows in at most this fraction of its worker's memory. Decoding and encoding need the rest.
const WORKER_DIVISOR: u64 = 3;

/// A complete copy. All of it is empty if no row is left.
#[derive(Default)]
pub struct Encoded {
    pub bytes: Bytes,
    pub etag: String,
    pub stats: String,
}

/// The memory of a pass, for its rows in the worker and its copies in the node: some of its own, and what it can borrow without
/// waiting.
pub struct Memory {
    own_bytes: usize,
    pool: FairQueue,
    party: Party,
    borrowed: Vec<Permit>,
}

impl Memory {
    /// Borrows for the current party.
    pub fn new(own_bytes: usize, pool: &FairQueue) -> Self {
        Self { own_bytes, pool: pool.clone(), party: Party::current(), borrowed: Vec::new() }
    }

    /// Returns the number of further bytes, which is 0 if the pool has none.
    fn borrow_step(&mut self) -> usize {
        let step = self.pool.try_acquire(&self.party, STEP_BYTES);
        let n_bytes = step.as_ref().map_or(0, Permit::units);
        self.borrowed.extend(step);
        n_bytes
    }
}

/// The worker's account of a [`Memory`].
struct Budget<'a> {
    host: &'a Host,
    used: usize,
    granted: usize,
}

impl Budget<'_> {
    /// Drops the last copies until the others fit.
    fn shed(&mut self, copies: &mut Vec<Collected<'_>>) -> Result<(), Error> {
        while self.used > self.granted {
            let has_room = (self.granted as u64) < self.host.memory_bytes() / WORKER_DIVISOR;
            let step: usize =
                if has_room { self.host.ask(&Note::Memory, &[])?.head()? } else { 0 };
            if step > 0 {
                self.granted += step;
            } else if let Some(last) = copies.pop() {
                self.used -= last.n_bytes;
            } else {
                break;
            }
        }
        Ok(())
    }
}

struct Collected<'a> {
    output: Output<'a>,
    rows: Vec<RecordBatch>,
    n_bytes: usize,
}

/// Returns the copies of the first jobs, as many as fit in memory, which may be none. All jobs must read the same columns of one
/// file. An error may concern only one of them, or only their number. Blocks.
pub fn split(
    jobs: &[Arc<Job>],
    memory: &mut Memory,
    cancel: &Cancel,
) -> Result<Vec<Encoded>, Error> {
    let Some(first) = jobs.first() else {
        return Ok(Vec::new());
    };
    let pass = Pass { inputs: inputs_of(jobs)?, own_bytes: memory.own_bytes };
    let files = first.context.files_of(&first.bucket, first.identity);
    let mut task = files.until(cancel).start(&pass)?;
    drop(pass);
    let plans: Vec<&Plan> = jobs.iter().map(|job| &*job.plan).collect();
    let mut encoded = Vec::new();
    let mut pieces = Vec::new();
    while let Some(message) = receive(&mut task, &plans)? {
        match message.head()? {
            Note::Memory => task.reply(&memory.borrow_step(), &[])?,
            Note::CopyEnd { stats } => {
                let bytes = Bytes::from(std::mem::take(&mut pieces).concat());
                task.reply(&bytes.len(), &[])?;
                encoded.push(Encoded { bytes, stats, ..Encoded::default() });
            }
            Note::Piece | Note::Recipe(_) => pieces.push(message.body),
        }
    }
    task.finish()?;
    if encoded.len() > jobs.len() {
        return Err(internal("a pass has written too many copies"));
    }
    for file in encoded.iter_mut().filter(|file| !file.bytes.is_empty()) {
        file.etag = blake3_etag(&blake3::hash(&file.bytes));
    }
    Ok(encoded)
}

/// Returns the inputs of the first jobs, up to the one that reaches [`INPUT_BYTES_MAX`].
fn inputs_of(jobs: &[Arc<Job>]) -> Result<Vec<Input>, Error> {
    let mut inputs = Vec::new();
    let mut n_bytes = 0;
    for job in jobs {
        let input = Input::new(&job.plan, job.file.clone(), job.object.clone(), &job.selection)?;
        n_bytes += job.plan.estimated_bytes()? + input.vector_bytes();
        inputs.push(input);
        if n_bytes >= INPUT_BYTES_MAX {
            break;
        }
    }
    Ok(inputs)
}

/// The worker's side of [`split`].
#[derive(Serialize, Deserialize)]
pub(crate) struct Pass {
    inputs: Vec<Input>,
    own_bytes: usize,
}

/// It has no variant. If a pass over a file has ended its worker, all later copies of that file are written one by one.
impl Task for Pass {
    const NAME: &'static str = "shared pass";
    type Output = ();

    fn run(self, host: &Host) -> Result<(), Error> {
        let opened = self.inputs.into_iter().enumerate().map(|(at, input)| input.open(at, host));
        let opened = opened.collect::<Result<Vec<_>, _>>()?;
        let sources: Vec<Located<'_>> = opened.iter().map(|one| one.located(host)).collect();
        let mut copies = Vec::new();
        for (source, one) in sources.iter().zip(&opened) {
            let output = Output::new(source, &one.selection)?;
            copies.push(Collected { output, rows: Vec::new(), n_bytes: 0 });
        }
        let mut memory = Budget { host, used: 0, granted: self.own_bytes };
        collect(&sources, &mut copies, &mut memory)?;
        let mut footer = None;
        while !copies.is_empty() {
            let Collected { output, rows, n_bytes } = copies.remove(0);
            let stats = output::encode(output.source, &mut footer, pipe(host), |each| {
                rows.into_iter().try_for_each(each)
            })?;
            let end = Note::CopyEnd { stats: stats.unwrap_or_default() };
            let size: usize = host.ask(&end, &[])?.head()?;
            memory.used = memory.used - n_bytes + size;
            memory.shed(&mut copies)?;
        }
        Ok(())
    }
}

fn collect(
    sources: &[Located<'_>],
    copies: &mut Vec<Collected<'_>>,
    memory: &mut Budget<'_>,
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
                memory.shed(copies)?;
            }
        }
        if copies.is_empty() { Err(Error::Cancelled) } else { Ok(()) }
    });
    if copies.is_empty() { Ok(()) } else { decoded }
}
