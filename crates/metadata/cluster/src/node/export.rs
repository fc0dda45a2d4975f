//! A group's state at one moment, for backups.

use super::groups::Groups;
use crate::blocking::blocking;
use crate::format::{Applied, FormatError, SnapshotDecoder, SnapshotEncoder, SnapshotHeader};
use crate::state::Frames;
use bytes::Bytes;
use lakeport_kv::Rows;
use lakeport_metadata::{MetadataError, Plane};
use std::io;
use std::sync::Arc;

/// The rows of a group, frozen. The store keeps old row versions for as long as it exists.
#[derive(Clone)]
pub struct GroupExport {
    plane: Plane,
    rows: Arc<dyn Rows>,
}

impl GroupExport {
    /// Exports rows that do not change.
    pub fn new(plane: Plane, rows: Arc<dyn Rows>) -> Self {
        Self { plane, rows }
    }

    /// The rows, as the group's state machine sees them. Reading blocks.
    pub fn rows(&self) -> Arc<dyn Rows> {
        Arc::clone(&self.rows)
    }

    /// The rows as a Raft snapshot without a log position or members, which a restore replaces. Reading blocks.
    pub fn frames(&self) -> Frames {
        let header = SnapshotHeader { applied: Applied::default() };
        let frames = SnapshotEncoder::new(self.plane, self.rows(), header);
        Box::new(frames.map(|frame| frame.map_err(io::Error::other)))
    }
}

/// Validates the frames of a [`GroupExport`] and returns their rows.
pub struct ExportReader(SnapshotDecoder);

impl ExportReader {
    /// A reader for the frames of one group.
    pub fn new(plane: Plane) -> Self {
        Self(SnapshotDecoder::new(plane))
    }

    /// The rows of the next frame.
    ///
    /// # Errors
    /// It is damaged, or not the next one.
    pub fn frame(&mut self, frame: &Bytes) -> Result<Vec<(Bytes, Bytes)>, FormatError> {
        self.0.frame(frame)
    }

    /// Checks that the last frame was read.
    ///
    /// # Errors
    /// Frames are missing.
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
