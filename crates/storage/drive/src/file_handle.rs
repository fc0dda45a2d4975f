use crate::error::Error;
use lakeport_env::{DriveIo, FileId};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

/// An open file, closed when dropped. The device finishes operations in flight first.
pub(crate) struct FileHandle {
    io: Arc<dyn DriveIo>,
    pub(crate) id: FileId,
    is_closed: AtomicBool,
}

impl FileHandle {
    pub(crate) fn new(io: Arc<dyn DriveIo>, id: FileId) -> Arc<Self> {
        let is_closed = AtomicBool::new(false);
        Arc::new(Self { io, id, is_closed })
    }

    /// Closes the file and waits for that: a removed file gives its space back only then.
    pub(crate) async fn close(&self) -> Result<(), Error> {
        if self.is_closed.swap(true, Ordering::Relaxed) {
            return Ok(());
        }
        let closed = self.io.close(self.id).await;
        closed.map_err(|error| Error::io("close", &error))
    }
}

impl Drop for FileHandle {
    fn drop(&mut self) {
        if !*self.is_closed.get_mut() {
            // Starts when called, and needs nobody to wait for it.
            drop(self.io.close(self.id));
        }
    }
}
