//! Point-in-time exports of a group's state, for backups.

use super::groups::Groups;
use crate::blocking::blocking;
use crate::format::{Applied, FormatError, SnapshotDecoder, SnapshotEncoder, SnapshotHeader};
use crate::state::Frames;
use bytes::Bytes;
use lakeport_kv::Rows;
use lakeport_metadata::{MetadataError, Plane};
use std::io;
use std::sync::Arc;

/// A snapshot of a group's rows. The store retains old row versions while it exists.
#[derive(Clone)]
pub struct GroupExport {
    plane: Plane,
    rows: Arc<dyn Rows>,
}

impl GroupExport {
    /// `rows` must not change afterwards.
    pub fn new(plane: Plane, rows: Arc<dyn Rows>) -> Self {
        Self { plane, rows }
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
        let rows = blocking(|| group.view_now())?;
        Ok(Some(GroupExport::new(plane, rows)))
    }
}
