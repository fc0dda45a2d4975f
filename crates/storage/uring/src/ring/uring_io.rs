use super::driver::Driver;
use super::kernel_ring::KernelRing;
use super::queue::Queue;
use crate::bulk_io::{BulkIo, Request};
use crate::directory_drive::{DirectoryDrive, Prepared, delegate_drive_io};
use crate::worker_pool::Threads;
use crate::{DriveLock, Error, NoUring, Settings};
use std::path::Path;
use std::sync::{Arc, mpsc};

/// A drive read and written through io_uring, by one ring and one thread.
pub struct UringIo(pub(crate) DirectoryDrive);

impl UringIo {
    pub fn open(dir: &Path, settings: Settings) -> Result<Self, Error> {
        let prepared = Prepared::new(dir, settings)?;
        Self::start(prepared).map_err(|(_, reason)| Error::NoUring { reason })
    }

    /// Gives the prepared directory back when there is no ring to be had.
    pub(crate) fn start(prepared: Prepared) -> Result<Self, (Box<Prepared>, NoUring)> {
        match RingThread::start(prepared.lock()) {
            Ok(ring) => Ok(Self(DirectoryDrive::new(prepared, Arc::new(ring)))),
            Err(reason) => Err((Box::new(prepared), reason)),
        }
    }
}

delegate_drive_io!(UringIo, "io_uring");

struct RingThread {
    queue: Arc<Queue>,
    threads: Threads,
}

impl RingThread {
    fn start(lock: &DriveLock) -> Result<Self, NoUring> {
        let threads = Threads::default();
        let (report, reported) = mpsc::sync_channel(1);
        let run = move || {
            // The kernel ties the ring to the thread that made it.
            let ring = match KernelRing::new() {
                Ok(ring) => ring,
                Err(reason) => {
                    // The receiver waits, or its thread is gone; either way nothing is left to do.
                    let _ = report.send(Err(reason));
                    return;
                }
            };
            let queue = Arc::new(Queue::new(ring.bell()));
            let driver = Driver::new(ring, Arc::clone(&queue));
            if report.send(Ok(queue)).is_ok() {
                driver.run();
            }
        };
        threads
            .spawn("drive-ring", lock.clone(), run)
            .map_err(|source| NoUring::Other { source })?;
        let queue = reported.recv().unwrap_or_else(|_| {
            let source = std::io::Error::other("the ring's thread has ended");
            Err(NoUring::Other { source })
        });
        if queue.is_err() {
            // It holds the drive's lock until it has ended.
            threads.wait_for_end();
        }
        Ok(Self { queue: queue?, threads })
    }
}

impl BulkIo for RingThread {
    fn submit(&self, request: Request) -> Result<(), Request> {
        self.queue.push(request)
    }

    fn shut_down(&self) {
        self.queue.close();
        self.threads.wait_for_end();
    }
}

impl Drop for RingThread {
    fn drop(&mut self) {
        self.queue.close();
    }
}
