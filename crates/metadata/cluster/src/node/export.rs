//! Point-in-time exports of a group's state, for backups.

use super::groups::Groups;
use crate::blocking::blocking;
use crate::format::{Applied, FormatError, SnapshotDecoder, SnapshotEncoder, SnapshotHeader};
use crate::state::Frames;
use bytes::Bytes;
use futures::future::join_all;
use lakeport_kv::Rows;
use lakeport_metadata::{MetadataError, Plane};
use std::io;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;

/// A snapshot of a group's rows. The store retains old row versions while it exists.
#[derive(Clone)]
pub struct GroupExport {
    plane: Plane,
    rows: Arc<dyn Rows>,
    applied_index: u64,
}

impl GroupExport {
    /// The index of the last log entry in the rows. If a later export has the same one, the group
    /// committed nothing from the end of the first call to the start of the second, whoever led it.
    pub fn applied_index(&self) -> u64 {
        self.applied_index
    }

    /// Returns the rows as the group's state machine sees them. Reading them blocks.
    pub fn rows(&self) -> Arc<dyn Rows> {
        Arc::clone(&self.rows)
    }

    /// Encodes the rows as a Raft snapshot without a log position or membership, since a restore
    /// replaces both. Reading the frames blocks.
    pub fn frames(&self) -> Frames {
        let header = SnapshotHeader { applied: Applied::default() };
        let frames = SnapshotEncoder::new(self.plane, self.rows(), header);
        Box::new(frames.map(|frame| frame.map_err(io::Error::other)))
    }
}

/// Validates the frames of a [`GroupExport`] and returns their rows.
pub struct ExportReader(SnapshotDecoder);

impl ExportReader {
    pub fn new(plane: Plane) -> Self {
        Self(SnapshotDecoder::new(plane))
    }

    /// Decodes the rows of the next frame.
    pub fn frame(&mut self, frame: &Bytes) -> Result<Vec<(Bytes, Bytes)>, FormatError> {
        self.0.frame(frame)
    }

    /// Checks that the last frame was read.
    pub fn finish(self) -> Result<(), FormatError> {
        self.0.finish().map(drop)
    }
}

impl Groups {
    pub(super) async fn export(&self, plane: Plane) -> Result<Option<GroupExport>, MetadataError> {
        let Some(group) = self.confirmed_here(plane).await? else {
            return Ok(None);
        };
        let (rows, applied_index) = blocking(|| group.indexed_view())?;
        // A replica that is being removed loses its rows, but only after it was told to stop.
        Ok((!group.is_stopping()).then_some(GroupExport { plane, rows, applied_index }))
    }

    pub(super) async fn pause_writes(&self, limit: Duration) {
        // A command that waits for the whole pause still has most of its time left.
        let until = Instant::now() + limit.min(self.propose_timeout / 3);
        let mut led = self.all();
        led.retain(|group| group.leads());
        let pauses: Vec<_> = led.iter().map(|group| group.barrier.pause(until)).collect();
        join_all(pauses).await;
    }

    pub(super) fn resume_writes(&self) {
        for group in self.all() {
            group.barrier.resume();
        }
    }
}
