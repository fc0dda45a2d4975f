use super::*;
use crate::DriveLock;
use crate::io_metrics::IoMetrics;
use crate::open_file::{Common, OpenFile};
use crate::transfer::Transferred;
use crate::worker_pool::WorkerPool;
use lakeport_env::{ALIGN, AlignedBuf};
use std::io::{PipeWriter, Write};
use tokio::sync::{Semaphore, oneshot};

/// A read that hangs until somebody writes to the pipe.
fn hanging_read() -> (Transfer, oneshot::Receiver<Transferred>, PipeWriter) {
    let dir = tempfile::tempdir().unwrap();
    let lock = DriveLock::acquire(dir.path()).unwrap();
    let common = Common {
        metrics: IoMetrics::new("test"),
        health: Arc::default(),
        helper: WorkerPool::start("test", 1, &lock, |job: crate::open_file::Job| job()).unwrap(),
        opener: WorkerPool::start("test", 1, &lock, |job: crate::open_file::Job| job()).unwrap(),
    };
    let (reader, writer) = io::pipe().unwrap();
    let file = OpenFile::new(reader.into(), ALIGN as u64, Arc::new(common));
    let permit =
        crate::gate::Permit::new(Arc::new(Semaphore::new(1)).try_acquire_owned().unwrap(), None);
    let (answer, answered) = oneshot::channel();
    let buf = AlignedBuf::zeroed(ALIGN);
    let transfer = Transfer::new(Arc::new(file), Direction::Read, 0, buf, permit, answer);
    (transfer, answered, writer)
}

#[test]
fn completes_what_was_pushed() {
    let mut ring = KernelRing::new().unwrap();
    let (transfer, mut answered, mut writer) = hanging_read();
    ring.push(InFlight::Transfer(transfer));
    ring.enter(false).unwrap();
    assert!(!ring.is_idle());
    assert!(ring.pop().unwrap().is_none());
    writer.write_all(&[7; ALIGN]).unwrap();
    let (operation, result) = loop {
        ring.enter(true).unwrap();
        if let Some(completed) = ring.pop().unwrap() {
            break completed;
        }
    };
    assert_eq!(result.unwrap(), ALIGN);
    assert!(ring.is_idle());
    let InFlight::Transfer(transfer) = operation else {
        panic!("pushed a transfer");
    };
    transfer.finish(Ok(()));
    let (result, buf) = answered.try_recv().unwrap();
    result.unwrap();
    assert!(buf.iter().all(|&byte| byte == 7));
}

#[test]
fn the_bell_wakes_the_thread() {
    let mut ring = KernelRing::new().unwrap();
    for _ in 0..3 {
        rustix::io::write(ring.bell(), &1u64.to_ne_bytes()).unwrap();
        // Would hang without the bell.
        ring.enter(true).unwrap();
        assert!(ring.pop().unwrap().is_none());
    }
}

/// When a ring goes with operations in it (its thread panicked, the kernel broke it), the kernel
/// may write to their buffers later on: the callers get an answer, and other buffers.
#[test]
fn a_lost_ring_answers_and_keeps_the_memory() {
    let (transfer, mut answered, mut writer) = hanging_read();
    let mut ring = KernelRing::new().unwrap();
    ring.push(InFlight::Transfer(transfer));
    ring.enter(false).unwrap();
    drop(ring);
    let (result, buf) = answered.try_recv().unwrap();
    assert!(result.unwrap_err().to_string().contains("unknown"));
    // Whether the kernel still reads the pipe or has given up, no memory of ours changes.
    let _ = writer.write_all(&[0xff; ALIGN]);
    assert_eq!(buf.capacity(), ALIGN);
    assert!(buf.iter().all(|&byte| byte == 0));
}
