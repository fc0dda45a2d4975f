//! Hashes the batches of concurrent uploads together.
//!
//! MD5 is serial within a body, but one thread hashes several bodies in the time of one. So a batch joins a running
//! thread if that has a free lane. Otherwise it waits until as many batches are there as uploads were recently active,
//! but never beyond the moment when an upload needs its result. Fewer batches than lanes ever wait.

use bytes::{Buf, Bytes};
use lakeport_checksum::s3::Md5;
use parking_lot::Mutex;
use std::collections::VecDeque;
use std::sync::Arc;
use tokio::sync::oneshot;

/// Bytes of each lane between two looks at the queue: about 0.1 ms.
const STEP_BYTES: usize = 64 * 1024;
/// Batches from which the number of active uploads is estimated.
const RECENT: usize = 32;

pub(crate) struct Md5Queue {
    lanes: usize,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    waiting: VecDeque<Job>,
    /// Of all running threads.
    free_lanes: usize,
    /// The uploads of the last batches.
    recent: VecDeque<u64>,
    n_uploads: u64,
}

struct Job {
    md5: Md5,
    pieces: VecDeque<Bytes>,
    done: oneshot::Sender<Md5>,
}

impl Md5Queue {
    pub(crate) fn new() -> Arc<Self> {
        Arc::new(Self { lanes: Md5::lanes(), state: Mutex::default() })
    }

    /// Queues a batch. `upload` is `None` for the first batch of a body, which does not wait. Call [`Self::hurry`]
    /// before waiting for the result.
    pub(crate) fn submit(
        self: &Arc<Self>,
        upload: &mut Option<u64>,
        md5: Md5,
        pieces: Vec<Bytes>,
    ) -> oneshot::Receiver<Md5> {
        let (done, result) = oneshot::channel();
        let pieces = pieces.into();
        let mut state = self.state.lock();
        state.waiting.push_back(Job { md5, pieces, done });
        let n_expected = match *upload {
            Some(upload) => state.note_batch_of(upload).min(self.lanes),
            None => {
                state.n_uploads += 1;
                *upload = Some(state.n_uploads);
                1
            }
        };
        self.start_thread_for(n_expected, &mut state);
        result
    }

    /// Starts on all batches that wait.
    pub(crate) fn hurry(self: &Arc<Self>) {
        self.start_thread_for(1, &mut self.state.lock());
    }

    fn start_thread_for(self: &Arc<Self>, n_batches: usize, state: &mut State) {
        if state.waiting.len() >= state.free_lanes + n_batches {
            state.free_lanes += self.lanes;
            let queue = Arc::clone(self);
            tokio::task::spawn_blocking(move || queue.work());
        }
    }

    fn work(&self) {
        let mut jobs: Vec<Job> = Vec::with_capacity(self.lanes);
        loop {
            let finished: Vec<Job> = jobs.extract_if(.., |job| job.pieces.is_empty()).collect();
            let mut state = self.state.lock();
            let n_taken = state.waiting.len().min(self.lanes - jobs.len());
            jobs.extend(state.waiting.drain(..n_taken));
            state.free_lanes = state.free_lanes + finished.len() - n_taken;
            if jobs.is_empty() {
                state.free_lanes -= self.lanes;
            }
            drop(state);
            for job in finished {
                // The upload may have been abandoned.
                let _ = job.done.send(job.md5);
            }
            if jobs.is_empty() {
                return;
            }
            step(&mut jobs);
        }
    }
}

impl State {
    /// Returns how many uploads the recent batches came from.
    fn note_batch_of(&mut self, upload: u64) -> usize {
        if self.recent.len() == RECENT {
            self.recent.pop_front();
        }
        self.recent.push_back(upload);
        let mut uploads = Vec::from(self.recent.clone());
        uploads.sort_unstable();
        // One batch alone is that of a slow upload, which is not worth waiting for.
        let runs = uploads.chunk_by(|a, b| a == b);
        runs.filter(|batches| batches.len() > 1).count().max(1)
    }
}

/// Hashes some bytes of every job.
fn step(jobs: &mut [Job]) {
    let offered = |pieces: &VecDeque<Bytes>| pieces.front().map_or(0, Bytes::len).min(STEP_BYTES);
    let mut lanes = Vec::with_capacity(jobs.len());
    for job in jobs.iter_mut() {
        let piece = job.pieces.front().map_or(&[][..], |piece| &piece[..]);
        lanes.push((&mut job.md5, &piece[..offered(&job.pieces)]));
    }
    Md5::update_many(&mut lanes);
    let left: Vec<usize> = lanes.iter().map(|(_, rest)| rest.len()).collect();
    for (job, left) in jobs.iter_mut().zip(left) {
        let n_taken = offered(&job.pieces) - left;
        if let Some(piece) = job.pieces.front_mut() {
            piece.advance(n_taken);
        }
        job.pieces.pop_front_if(|piece| piece.is_empty());
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::digest::Digester;
    use lakeport_checksum::s3::{Algorithm, Hasher};

    /// More uploads than lanes, with pieces of odd sizes. Every third is abandoned with a batch in the queue.
    #[tokio::test(flavor = "multi_thread")]
    async fn concurrent_uploads_get_their_own_digests() {
        let queue = Md5Queue::new();
        let data: Bytes = (0..=250).cycle().take(3 << 20).collect();
        let upload = |n: usize| {
            let algorithms = [Algorithm::Crc64Nvme, Algorithm::Sha256];
            let mut digester = Digester::new(&queue, crate::EtagHash::Md5, &algorithms);
            let body = data.slice(n * 90_001..);
            let piece = 1_000 + n * 17_003;
            tokio::spawn(async move {
                for chunk in body.chunks(piece) {
                    digester.push(body.slice_ref(chunk)).await.unwrap();
                }
                if n % 3 == 2 {
                    return;
                }
                let digests = digester.finish().await.unwrap();
                assert_eq!(digests.hash, Md5::digest(&body).0, "{n}");
                for algorithm in algorithms {
                    let expected = Hasher::digest(algorithm, &body);
                    assert_eq!(digests.of(algorithm), Some(&expected[..]), "{n}");
                }
            })
        };
        let uploads = futures::future::try_join_all((0..12).map(upload));
        uploads.await.unwrap();
        let state = queue.state.lock();
        assert!(state.waiting.len() < state.free_lanes + queue.lanes);
    }
}
