//! The stripe that an upload is receiving.
//!
//! Memory is taken cell by cell as bytes arrive, and never waited for: without it the stripe goes to a spool file. So
//! uploads can't deadlock on each other's partial stripes, and a slow one holds no memory that others need.

use crate::engine::Engine;
use crate::error::Error;
use crate::limits::HASH_BATCH;
use crate::memory::Share;
use crate::spool::SpoolFile;
use lakeport_env::AlignedBuf;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;

/// A stripe that takes longer to arrive gives up its memory when that is short.
pub(crate) const SLOW_AFTER: Duration = Duration::from_secs(1);
/// Small pieces are collected up to this size before they are written to the spool file.
const SPOOL_WRITE_BYTES: usize = 32 * 1024;

pub(crate) struct StripeBuffer {
    engine: Engine,
    cell_bytes: usize,
    /// Bytes of the body from the start of this stripe on, if the client announced its size.
    expected: Option<u64>,
    len: usize,
    began: Instant,
    /// Empty once the stripe is spooled.
    cells: Vec<AlignedBuf>,
    shares: Vec<Share>,
    /// The file, and the bytes that follow those in it.
    spooled: Option<(SpoolFile, Vec<u8>)>,
}

impl StripeBuffer {
    pub(crate) fn new(engine: Engine, cell_bytes: usize, expected: Option<u64>) -> Self {
        Self {
            engine,
            cell_bytes,
            expected,
            len: 0,
            began: Instant::now(),
            cells: Vec::new(),
            shares: Vec::new(),
            spooled: None,
        }
    }

    pub(crate) fn len(&self) -> usize {
        self.len
    }

    pub(crate) fn holds_memory(&self) -> bool {
        !self.cells.is_empty()
    }

    /// The cell of this column, if it is full and in memory.
    pub(crate) fn full_cell(&self, column: usize) -> Option<&AlignedBuf> {
        let is_full = column < self.len / self.cell_bytes;
        self.cells.get(column).filter(|_| is_full)
    }

    /// Appends bytes, which must not go beyond the stripe or the announced size.
    pub(crate) async fn push(&mut self, mut bytes: &[u8]) -> Result<(), Error> {
        if self.len == 0 {
            self.began = Instant::now();
        }
        while !bytes.is_empty() {
            if let Some((file, tail)) = &mut self.spooled {
                tail.extend_from_slice(bytes);
                self.len += bytes.len();
                if tail.len() >= SPOOL_WRITE_BYTES {
                    file.append(std::mem::take(tail)).await.map_err(no_room)?;
                }
                break;
            }
            let column = self.len / self.cell_bytes;
            let filled = self.len % self.cell_bytes;
            let Some(cell) = self.cells.get_mut(column) else {
                if !self.add_cell() {
                    self.spool().await.map_err(no_room)?;
                }
                continue;
            };
            let n = bytes.len().min(cell.len() - filled);
            if n == 0 {
                let what = "a body is longer than announced".to_owned();
                return Err(Error::Internal { what });
            }
            cell[filled..filled + n].copy_from_slice(&bytes[..n]);
            bytes = &bytes[n..];
            self.len += n;
        }
        Ok(())
    }

    /// Adds an empty cell if there is memory for it. A small object gets a small one.
    fn add_cell(&mut self) -> bool {
        let rest = self.expected.and_then(|n| usize::try_from(n).ok());
        let rest = rest.map_or(usize::MAX, |n| n.saturating_sub(self.len));
        let len = rest.clamp(1, self.cell_bytes);
        // The first cell also pays for the two batches of the body that wait for its digests.
        let digested = if self.cells.is_empty() { rest.min(2 * HASH_BATCH) } else { 0 };
        let Some(share) = self.engine.receive_memory().try_take(len + digested) else {
            return false;
        };
        self.shares.push(share);
        self.cells.push(AlignedBuf::unfilled(len));
        true
    }

    /// Spools the stripe if it arrives slowly and memory is short.
    pub(crate) async fn make_room(&mut self) {
        let is_slow = self.holds_memory() && self.began.elapsed() >= SLOW_AFTER;
        if is_slow && self.engine.receive_memory().is_tight() && self.spool().await.is_err() {
            // It stays in memory, until the next attempt.
            self.began = Instant::now();
        }
    }

    /// Moves the stripe to a file. After an error it is in memory as before.
    async fn spool(&mut self) -> std::io::Result<()> {
        let mut file = self.engine.settings().spool.create().await?;
        let cells = Arc::new(std::mem::take(&mut self.cells));
        for column in 0..cells.len() {
            let filled = Filled {
                cells: Arc::clone(&cells),
                column,
                len: (self.len - column * self.cell_bytes).min(self.cell_bytes),
            };
            if let Err(error) = file.append(filled).await {
                // A write that timed out still has its reference.
                let copy = |cells: Arc<Vec<AlignedBuf>>| {
                    cells.iter().map(|cell| AlignedBuf::from_slice(cell)).collect()
                };
                self.cells = Arc::try_unwrap(cells).unwrap_or_else(copy);
                return Err(error);
            }
        }
        self.shares.clear();
        self.spooled = Some((file, Vec::new()));
        Ok(())
    }

    /// Returns the cells and starts the next stripe. The caller must have memory for them.
    pub(crate) async fn take(&mut self) -> Result<Vec<AlignedBuf>, Error> {
        let len = std::mem::take(&mut self.len);
        self.expected = self.expected.map(|n| n.saturating_sub(len as u64));
        self.shares.clear();
        if let Some((mut file, tail)) = self.spooled.take() {
            file.append(tail).await.map_err(no_room)?;
            return file.into_cells(self.cell_bytes).await.map_err(no_room);
        }
        let mut cells = std::mem::take(&mut self.cells);
        let before_last = cells.len().saturating_sub(1) * self.cell_bytes;
        if let Some(last) = cells.last_mut() {
            last.set_len(len - before_last);
        }
        Ok(cells)
    }
}

struct Filled {
    cells: Arc<Vec<AlignedBuf>>,
    column: usize,
    len: usize,
}

impl AsRef<[u8]> for Filled {
    fn as_ref(&self) -> &[u8] {
        &self.cells[self.column][..self.len]
    }
}

/// The spool has logged the cause. A retry may find memory, or another directory.
fn no_room(_: std::io::Error) -> Error {
    Error::Busy { limit: "memory for uploads" }
}
