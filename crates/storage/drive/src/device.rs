use crate::error::Error;
use crate::file_handle::FileHandle;
use crate::health::Health;
use crate::limits::MAX_WRITE_ERRORS;
use crate::segment::parse_file_name;
use crate::under_way::UnderWay;
use lakeport_env::{AlignedBuf, DriveIo, FileId, Space};
use metrics::{Counter, Histogram};
use std::future::{Future, poll_fn};
use std::io;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::task::Poll;
use std::time::{Duration, Instant};
use tokio_util::task::AbortOnDropHandle;

/// The device of a drive, with the rules that must hold wherever it is touched: a failed sync is
/// final, nothing is changed on a failed drive, and everything is counted.
#[derive(Clone)]
pub(crate) struct Device {
    io: Arc<dyn DriveIo>,
    health: Arc<Health>,
    meters: Arc<Meters>,
    under_way: UnderWay,
}

/// Handles to the metrics of a drive's device, found once: finding one costs more than a read from
/// a fast drive.
struct Meters {
    durations: [Histogram; 6],
    io_errors: Counter,
    bitrot: Counter,
}

#[derive(Clone, Copy)]
enum Op {
    Read,
    Write,
    Sync,
    Create,
    Remove,
    Punch,
    /// These have no histogram, and so come last.
    Space,
    Open,
}

/// A file system that is full, or can't do something, is not a faulty one.
fn is_no_fault(error: &io::Error) -> bool {
    matches!(error.kind(), io::ErrorKind::StorageFull | io::ErrorKind::Unsupported)
}

impl Meters {
    fn new(drive: &str) -> Self {
        let duration = |op: &'static str| {
            metrics::histogram!(
                "lakeport_drive_io_duration_seconds",
                "drive" => drive.to_owned(), "op" => op
            )
        };
        let errors = |kind: &'static str| {
            metrics::counter!(
                "lakeport_drive_errors_total",
                "drive" => drive.to_owned(), "kind" => kind
            )
        };
        Self {
            durations: ["read", "write", "sync", "create", "remove", "punch"].map(duration),
            io_errors: errors("io"),
            bitrot: errors("bitrot"),
        }
    }
}

impl Device {
    pub(crate) fn new(io: Arc<dyn DriveIo>, health: Arc<Health>, label: &str) -> Self {
        Self { io, health, meters: Arc::new(Meters::new(label)), under_way: UnderWay::default() }
    }

    pub(crate) fn health(&self) -> &Health {
        &self.health
    }

    /// For how long the device has owed its oldest answer.
    pub(crate) fn owes_answer_for(&self) -> Duration {
        self.under_way.longest(Instant::now()).unwrap_or_default()
    }

    /// Writes the buffer's whole capacity. A row of failures makes the drive failed.
    pub(crate) async fn write(
        &self,
        file: FileId,
        offset: u64,
        buf: AlignedBuf,
    ) -> Result<(), Error> {
        self.check_alive()?;
        let write = self.io.write_at(file, offset, buf);
        let (result, _) = self.timed(Op::Write, write, |(result, _)| result).await;
        self.count_in_row(&result);
        result.map_err(|error| Error::io("write", &error))
    }

    /// Fills the buffer's whole capacity. Works on a failed drive too, if the device does.
    pub(crate) async fn read(
        &self,
        file: FileId,
        offset: u64,
        buf: AlignedBuf,
    ) -> Result<AlignedBuf, Error> {
        let read = self.io.read_at(file, offset, buf);
        let (result, buf) = self.timed_apart(Op::Read, read, |(result, _)| result).await?;
        match result {
            Ok(()) => Ok(buf),
            Err(error) => {
                self.health.read_failed.store(true, Ordering::Relaxed);
                Err(Error::io("read", &error))
            }
        }
    }

    /// Flushes a file. A failure makes the drive failed for good: the kernel may have dropped the
    /// pages, and a later success would say nothing of them.
    pub(crate) async fn sync(&self, file: FileId) -> Result<(), Error> {
        self.check_alive()?;
        match self.timed(Op::Sync, self.io.sync(file), |r| r).await {
            // Another file's sync may have failed meanwhile; this one is as durable as ever.
            Ok(()) => Ok(()),
            Err(error) => {
                self.health.fail(format!("a sync failed: {error}"));
                Err(Error::OutcomeUnknown { reason: format!("sync failed: {error}") })
            }
        }
    }

    /// Makes a file. A row of failures, with those of writes, makes the drive failed.
    pub(crate) async fn create(&self, name: &str, len: u64) -> Result<Arc<FileHandle>, Error> {
        self.check_alive()?;
        let result = self.timed(Op::Create, self.io.create(name, len), |r| r);
        match result.await {
            Ok(file) => Ok(FileHandle::new(self.io.clone(), file)),
            // Not a fault of the device.
            Err(error) if error.kind() == io::ErrorKind::StorageFull => Err(Error::OutOfSpace),
            Err(error) => {
                let failed = Error::io("create", &error);
                self.count_in_row(&Err(error));
                Err(failed)
            }
        }
    }

    /// Opens a file and tells its length; `None` if there is no such file.
    pub(crate) async fn open(&self, name: &str) -> Result<Option<(Arc<FileHandle>, u64)>, Error> {
        let open = self.io.open(name);
        let device = self.io.clone();
        let opening = async move {
            match open.await {
                Ok((file, len)) => Ok(Some((FileHandle::new(device, file), len))),
                Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
                Err(error) => Err(error),
            }
        };
        let result = self.timed_apart(Op::Open, opening, |r| r).await?;
        result.map_err(|error| Error::io("open", &error))
    }

    /// The numbers of all segment files, in order. Reads the whole directory.
    pub(crate) async fn segment_numbers(&self) -> Result<Vec<u32>, Error> {
        let names = self.io.names().await;
        let names = names.map_err(|error| Error::io("list", &error))?;
        let mut numbers: Vec<u32> = names.iter().filter_map(|n| parse_file_name(n)).collect();
        numbers.sort_unstable();
        Ok(numbers)
    }

    /// How many files may stay open while nobody uses them.
    pub(crate) fn idle_file_limit(&self) -> usize {
        self.io.idle_file_limit()
    }

    pub(crate) async fn remove(&self, name: &str) -> Result<(), Error> {
        self.check_alive()?;
        let result = self.timed(Op::Remove, self.io.remove(name), |r| r).await;
        result.map_err(|error| Error::io("remove", &error))
    }

    /// Gives space back. `Ok(false)` where the file system can't.
    pub(crate) async fn punch(&self, file: FileId, offset: u64, len: u64) -> Result<bool, Error> {
        self.check_alive()?;
        let punch = self.io.punch(file, offset, len);
        match self.timed(Op::Punch, punch, |r| r).await {
            Ok(()) => Ok(true),
            Err(error) if error.kind() == io::ErrorKind::Unsupported => Ok(false),
            Err(error) => Err(Error::io("punch", &error)),
        }
    }

    /// Asks the file system for its space. That the drive's directory is no more makes the drive
    /// failed: what is open could still be written, and nobody would ever find it.
    pub(crate) async fn space(&self) -> Result<Space, Error> {
        let result = self.timed(Op::Space, self.io.space(), |r| r).await;
        result.map_err(|error| {
            if error.kind() == io::ErrorKind::NotFound {
                self.health.fail(format!("the drive's directory no longer exists: {error}"));
            }
            Error::io("space", &error)
        })
    }

    /// Counts failures without a success between them.
    fn count_in_row(&self, result: &io::Result<()>) {
        let Err(error) = result else {
            self.health.write_errors.store(0, Ordering::Relaxed);
            return;
        };
        let errors = self.health.write_errors.fetch_add(1, Ordering::Relaxed) + 1;
        if errors >= MAX_WRITE_ERRORS {
            self.health.fail(format!("{errors} writes in a row failed: {error}"));
        }
    }

    /// Waits for an operation, with its time taken, its failure counted, and the drive known to
    /// owe an answer.
    async fn timed<T, R>(
        &self,
        op: Op,
        work: impl Future<Output = T>,
        result: impl FnOnce(&T) -> &io::Result<R>,
    ) -> T {
        let begun = Instant::now();
        let guard = self.under_way.begin(begun);
        let done = work.await;
        guard.answered();
        if let Some(duration) = self.meters.durations.get(op as usize) {
            duration.record(begun.elapsed());
        }
        if let Err(error) = result(&done)
            && !is_no_fault(error)
        {
            self.meters.io_errors.increment(1);
        }
        done
    }

    /// The same in a task of its own, for reads. Nothing polls a read-ahead while its client pauses, and that pause must
    /// not make the drive look hung.
    async fn timed_apart<T: Send + 'static, R: 'static>(
        &self,
        op: Op,
        work: impl Future<Output = T> + Send + 'static,
        result: fn(&T) -> &io::Result<R>,
    ) -> Result<T, Error> {
        let device = self.clone();
        let mut timed = Box::pin(async move { device.timed(op, work, result).await });
        // Its time counts from now, and what is complete needs no task.
        match poll_fn(|cx| Poll::Ready(timed.as_mut().poll(cx))).await {
            Poll::Ready(done) => Ok(done),
            Poll::Pending => {
                AbortOnDropHandle::new(tokio::spawn(timed)).await.map_err(|_| Error::Closed)
            }
        }
    }

    pub(crate) fn check_alive(&self) -> Result<(), Error> {
        match self.health.failure() {
            None => Ok(()),
            Some(reason) => Err(Error::Failed { reason }),
        }
    }

    pub(crate) fn count_bitrot(&self) {
        self.meters.bitrot.increment(1);
    }
}

#[cfg(test)]
pub(crate) mod tests {
    use super::*;
    use lakeport_env::sim::SimDrive;

    pub(crate) fn device_over(sim: SimDrive) -> Device {
        let health = Arc::new(Health::starting("test".into()));
        Device::new(Arc::new(sim), health, "test")
    }

    #[tokio::test]
    async fn a_caller_that_pauses_does_not_make_the_device_slow() {
        let device = device_over(SimDrive::new(1 << 20));
        let (answer, answered) = tokio::sync::oneshot::channel();
        let is_waiting = || device.under_way.longest(Instant::now()).is_some();
        let mut read = Box::pin(device.timed_apart(
            Op::Read,
            async { answered.await.map_err(io::Error::other) },
            |r| r,
        ));
        assert!(poll_fn(|cx| Poll::Ready(read.as_mut().poll(cx))).await.is_pending());
        assert!(is_waiting());
        answer.send(7).unwrap();
        // The runtime has one thread, so this runs the task.
        tokio::task::yield_now().await;
        assert!(!is_waiting());
        assert_eq!(read.await.unwrap().unwrap(), 7);
    }

    #[tokio::test]
    async fn a_row_of_failed_writes_fails_the_drive() {
        let sim = SimDrive::new(1 << 20);
        let device = device_over(sim.clone());
        let file = sim.create("a", 4096).await.unwrap();
        let next = sim.ops();
        let write = || device.write(file, 0, AlignedBuf::zeroed(4096));
        sim.fail_op(next);
        assert!(write().await.is_err());
        write().await.unwrap();
        for n in 0..u64::from(MAX_WRITE_ERRORS) {
            assert_eq!(device.health().failure(), None);
            sim.fail_op(next + 2 + n);
            assert!(write().await.is_err());
        }
        assert!(device.health().failure().is_some());
        assert!(matches!(write().await, Err(Error::Failed { .. })));
    }
}
