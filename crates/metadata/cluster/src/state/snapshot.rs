use crate::format::{Applied, FRAME_BYTES_MAX, SnapshotEncoder, SnapshotHeader};
use crate::state::rows::GroupRows;
use bytes::Bytes;
use lakeport_metadata::Plane;
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

/// Frames of a snapshot on their way.
pub type Frames = Box<dyn Iterator<Item = io::Result<Bytes>> + Send>;

/// The state of a group at one moment: a view of its rows here, or frames that arrive from a peer.
///
/// A view keeps old versions of all rows alive: it is made when a snapshot is sent, and dropped
/// behind it.
pub struct SnapshotData(pub(super) Source);

pub(super) enum Source {
    /// Rows that stand beside those in use already, whole and checked.
    Staged(Staged),
    View {
        plane: Plane,
        rows: Arc<GroupRows>,
        applied: Applied,
    },
    Frames(Frames),
}

/// A snapshot that has arrived. While it is there no other one of its group is taken in.
pub(super) struct Staged {
    pub(super) generation: u32,
    /// The mark that the rows came with.
    pub(super) applied: Applied,
    pub(super) guard: StagingGuard,
}

/// The one turn to write rows beside those in use.
pub(super) struct StagingGuard(Arc<AtomicBool>);

impl StagingGuard {
    /// Takes it; `None` while another has it.
    pub(super) fn take(busy: &Arc<AtomicBool>) -> Option<Self> {
        let was_busy = busy.swap(true, Ordering::AcqRel);
        (!was_busy).then(|| Self(Arc::clone(busy)))
    }
}

impl Drop for StagingGuard {
    fn drop(&mut self) {
        self.0.store(false, Ordering::Release);
    }
}

impl SnapshotData {
    /// The largest frame there is, in bytes.
    pub const FRAME_BYTES_MAX: usize = FRAME_BYTES_MAX;

    /// A snapshot whose frames come from elsewhere. They are checked while they are installed.
    pub fn from_frames(frames: Frames) -> Self {
        Self(Source::Frames(frames))
    }

    /// The frames to send. Reading blocks.
    pub fn into_frames(self) -> Frames {
        match self.0 {
            Source::View { plane, rows, applied } => {
                let header = SnapshotHeader { applied };
                let frames = SnapshotEncoder::new(plane, rows, header);
                Box::new(frames.map(|frame| frame.map_err(io::Error::other)))
            }
            Source::Frames(frames) => frames,
            // It is on its way into this node, and leaves it from there as a view.
            Source::Staged(_) => Box::new(std::iter::empty()),
        }
    }
}
