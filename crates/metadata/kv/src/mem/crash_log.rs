use crate::WriteBatch;

/// What a crash would leave: the durable rows as one batch sequence applied to an own map, and
/// the batches written since, which a crash may take from the end.
#[derive(Debug, Default)]
pub(super) struct CrashLog {
    durable: super::versions::Versions,
    buffered: Vec<WriteBatch>,
}

impl CrashLog {
    pub(super) fn buffer(&mut self, batch: &WriteBatch) {
        self.buffered.push(batch.clone());
    }

    pub(super) fn sync(&mut self) {
        for batch in self.buffered.drain(..) {
            self.durable.apply(&batch);
        }
    }

    /// Number of batches that a crash may take.
    pub(super) fn n_buffered(&self) -> usize {
        self.buffered.len()
    }

    /// Returns the rows found after a crash that the first `kept` buffered batches survive.
    pub(super) fn crash(&mut self, kept: usize) -> super::versions::Versions {
        for batch in self.buffered.iter().take(kept) {
            self.durable.apply(batch);
        }
        self.buffered.clear();
        std::mem::take(&mut self.durable)
    }
}
