use crate::error::Error;
use crate::limits::{HASH_BATCH, HASH_IN_PLACE};
use bytes::Bytes;
use lakeport_checksum::s3::{Algorithm, Hasher, Md5};
use tokio::task::JoinHandle;

/// Pieces of one batch. However short a piece is, it keeps a read buffer of its connection alive.
const BATCH_PIECES: usize = 128;

/// Digests of a whole body.
pub(crate) struct Digests {
    pub(crate) md5: [u8; 16],
    values: Vec<(Algorithm, Vec<u8>)>,
}

impl Digests {
    pub(crate) fn of(&self, algorithm: Algorithm) -> Option<&[u8]> {
        let found = self.values.iter().find(|(a, _)| *a == algorithm);
        found.map(|(_, value)| value.as_slice())
    }

    pub(crate) fn crc64nvme(&self) -> Option<u64> {
        let bytes = self.of(Algorithm::Crc64Nvme)?.try_into().ok()?;
        Some(u64::from_be_bytes(bytes))
    }
}

/// Hashes a body as it passes. MD5 runs at half a gigabyte a second, slower than everything else
/// on the way to the drives, so batches are hashed on a thread of their own while the next ones are
/// received, encoded and written. One batch is hashed while another fills: memory stays bounded,
/// and a slow client occupies no thread.
pub(crate) struct Digester {
    state: Option<State>,
    running: Option<JoinHandle<State>>,
    batch: Vec<Bytes>,
    batch_bytes: usize,
}

struct State {
    md5: Md5,
    others: Vec<(Algorithm, Hasher)>,
}

impl State {
    fn update(&mut self, batch: &[Bytes]) {
        for bytes in batch {
            self.md5.update(bytes);
            for (_, hasher) in &mut self.others {
                hasher.update(bytes);
            }
        }
    }
}

impl Digester {
    pub(crate) fn new(algorithms: &[Algorithm]) -> Self {
        let others = algorithms.iter().map(|a| (*a, Hasher::new(*a))).collect();
        Self {
            state: Some(State {
                md5: Md5::new(),
                others,
            }),
            running: None,
            batch: Vec::new(),
            batch_bytes: 0,
        }
    }

    /// Takes the next bytes of the body.
    pub(crate) async fn push(&mut self, bytes: Bytes) -> Result<(), Error> {
        self.batch_bytes += bytes.len();
        self.batch.push(bytes);
        if self.batch_bytes >= HASH_BATCH || self.batch.len() >= BATCH_PIECES {
            self.flush().await?;
        }
        Ok(())
    }

    /// Hashes what was pushed, so that its memory is freed without further input.
    pub(crate) async fn flush(&mut self) -> Result<(), Error> {
        if self.batch_bytes > HASH_IN_PLACE {
            return self.hash_batch().await;
        }
        if !self.batch.is_empty() {
            let mut state = self.idle_state().await?;
            state.update(&std::mem::take(&mut self.batch));
            self.batch_bytes = 0;
            self.state = Some(state);
        }
        Ok(())
    }

    /// The digests of all bytes pushed.
    pub(crate) async fn finish(mut self) -> Result<Digests, Error> {
        self.flush().await?;
        let state = self.idle_state().await?;
        let values = state.others.into_iter().map(|(a, h)| (a, h.finish()));
        Ok(Digests {
            md5: state.md5.finish().0,
            values: values.collect(),
        })
    }

    async fn hash_batch(&mut self) -> Result<(), Error> {
        let mut state = self.idle_state().await?;
        let batch = std::mem::take(&mut self.batch);
        self.batch_bytes = 0;
        self.running = Some(tokio::task::spawn_blocking(move || {
            state.update(&batch);
            state
        }));
        Ok(())
    }

    async fn idle_state(&mut self) -> Result<State, Error> {
        if let Some(running) = self.running.take() {
            return running.await.map_err(|_| lost());
        }
        self.state.take().ok_or_else(lost)
    }
}

fn lost() -> Error {
    Error::Internal {
        what: "the hashing thread stopped".to_owned(),
    }
}
