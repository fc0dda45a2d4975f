use crate::error::Error;
use crate::etag::EtagHash;
use crate::limits::{HASH_BATCH, HASH_IN_PLACE};
use crate::md5_queue::Md5Queue;
use bytes::Bytes;
use lakeport_checksum::s3::{Algorithm, Hasher, Md5};
use std::sync::Arc;
use tokio::sync::oneshot;

/// Pieces of one batch. However short a piece is, it keeps a read buffer of its connection alive.
const BATCH_PIECES: usize = 128;

pub(crate) struct Digests {
    /// The [`EtagHash`] of the body.
    pub(crate) hash: [u8; 16],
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

/// Hashes a body as it passes. MD5 and SHA are slower than everything else on the way to the drives, so batches are
/// hashed on other threads while the next ones are received, encoded and written. One batch is hashed while another
/// fills: memory stays bounded, and a slow client occupies no thread.
pub(crate) struct Digester {
    queue: Arc<Md5Queue>,
    /// Its number in the queue, from the first batch on.
    upload: Option<u64>,
    md5: Hashing<Md5>,
    /// If present, this takes the place of MD5.
    blake3: Option<Box<blake3::Hasher>>,
    shas: Hashing<Hashers>,
    /// Fast enough to run in place, while the bytes are in the processor's cache.
    crcs: Hashers,
    batch: Vec<Bytes>,
    batch_bytes: usize,
}

type Hashers = Vec<(Algorithm, Hasher)>;

enum Hashing<T> {
    Idle(T),
    Busy(oneshot::Receiver<T>),
    Taken,
}

impl<T> Hashing<T> {
    async fn take(&mut self) -> Result<T, Error> {
        match std::mem::replace(self, Self::Taken) {
            Self::Idle(state) => Ok(state),
            Self::Busy(result) => result.await.map_err(|_| lost()),
            Self::Taken => Err(lost()),
        }
    }
}

fn update(hashers: &mut Hashers, batch: &[Bytes]) {
    for bytes in batch {
        for (_, hasher) in hashers.iter_mut() {
            hasher.update(bytes);
        }
    }
}

impl Digester {
    pub(crate) fn new(
        queue: &Arc<Md5Queue>,
        etag_hash: EtagHash,
        algorithms: &[Algorithm],
    ) -> Self {
        let hashers = algorithms.iter().map(|a| (*a, Hasher::new(*a)));
        let (shas, crcs) =
            hashers.partition(|(a, _)| matches!(a, Algorithm::Sha1 | Algorithm::Sha256));
        Self {
            queue: Arc::clone(queue),
            upload: None,
            md5: Hashing::Idle(Md5::new()),
            blake3: (etag_hash == EtagHash::Blake3).then(Box::default),
            shas: Hashing::Idle(shas),
            crcs,
            batch: Vec::new(),
            batch_bytes: 0,
        }
    }

    pub(crate) async fn push(&mut self, bytes: Bytes) -> Result<(), Error> {
        update(&mut self.crcs, std::slice::from_ref(&bytes));
        self.batch_bytes += bytes.len();
        self.batch.push(bytes);
        if self.batch_bytes >= HASH_BATCH || self.batch.len() >= BATCH_PIECES {
            self.flush().await?;
        }
        Ok(())
    }

    /// Hashes or queues what was pushed, so that the upload no longer holds its memory.
    pub(crate) async fn flush(&mut self) -> Result<(), Error> {
        if self.batch.is_empty() {
            return Ok(());
        }
        let (mut md5, mut shas) = self.take_states().await?;
        let batch = std::mem::take(&mut self.batch);
        let is_small = std::mem::take(&mut self.batch_bytes) <= HASH_IN_PLACE;
        self.shas = if is_small || shas.is_empty() {
            update(&mut shas, &batch);
            Hashing::Idle(shas)
        } else {
            let (done, result) = oneshot::channel();
            let batch = batch.clone();
            tokio::task::spawn_blocking(move || {
                update(&mut shas, &batch);
                // The upload may have been abandoned.
                let _ = done.send(shas);
            });
            Hashing::Busy(result)
        };
        self.md5 = if let Some(hasher) = &mut self.blake3 {
            for bytes in &batch {
                hasher.update(bytes);
            }
            Hashing::Idle(md5)
        } else if is_small {
            batch.iter().for_each(|bytes| md5.update(bytes));
            Hashing::Idle(md5)
        } else {
            Hashing::Busy(self.queue.submit(&mut self.upload, md5, batch))
        };
        Ok(())
    }

    pub(crate) async fn finish(mut self) -> Result<Digests, Error> {
        self.flush().await?;
        let (md5, shas) = self.take_states().await?;
        let hashers = self.crcs.into_iter().chain(shas);
        let mut hash = [0; 16];
        match self.blake3 {
            Some(hasher) => hasher.finalize_xof().fill(&mut hash),
            None => hash = md5.finish().0,
        }
        Ok(Digests { hash, values: hashers.map(|(a, hasher)| (a, hasher.finish())).collect() })
    }

    async fn take_states(&mut self) -> Result<(Md5, Hashers), Error> {
        if matches!(&self.md5, Hashing::Busy(result) if result.is_empty()) {
            self.queue.hurry();
        }
        Ok((self.md5.take().await?, self.shas.take().await?))
    }
}

fn lost() -> Error {
    Error::Internal { what: "the hashing thread stopped".to_owned() }
}
