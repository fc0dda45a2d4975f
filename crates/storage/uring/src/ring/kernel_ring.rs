#![expect(
    unsafe_code,
    reason = "handing memory to the kernel is what io_uring is; all of it is in this file"
)]

use crate::NoUring;
use crate::bulk_io::MAX_TRANSFERS;
use crate::sync_guard::SyncGuard;
use crate::transfer::{Direction, Transfer, lost};
use io_uring::{IoUring, Probe, opcode, squeue, types};
use std::io;
use std::os::fd::{AsFd, AsRawFd, FromRawFd, OwnedFd};
use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::time::Duration;

/// Submissions that the ring holds; a power of two. One is for the bell, the others for
/// operations.
const N_ENTRIES: u32 = 256;

/// Operations that the kernel may have at a time: all transfers, and a third as many syncs. What
/// doesn't fit waits with the driver.
const N_SLOTS: usize = N_ENTRIES as usize - 1;

const _: () = assert!(MAX_TRANSFERS < N_SLOTS);

/// How long to wait when the kernel has no memory for a call: a moment, since nothing tells when it
/// has again.
const RETRY_AFTER: Duration = Duration::from_millis(1);

/// The completion of the bell's read; operations carry their slot.
const BELL: u64 = u64::MAX;

/// Where the kernel writes what it reads from bells; nobody looks at it. Shared and never freed,
/// so that a ring may be closed while its read is still armed.
static BELL_SINK: AtomicU64 = AtomicU64::new(0);

/// An operation that the kernel works on.
pub(super) enum InFlight {
    Transfer(Transfer),
    Sync(SyncGuard),
}

/// A ring and the operations in it.
///
/// **Soundness.** The kernel reads and writes a transfer's buffer and uses its descriptor from the
/// moment of `push` until its completion has been read by `pop`. During that time the operation
/// stands in `slots` and nothing but `pop` takes it out; buffers live on the heap, so moving the
/// table doesn't move them. When the ring goes with operations in it, their buffers are leaked:
/// closing a ring doesn't wait for them.
pub(crate) struct KernelRing {
    ring: IoUring,
    slots: Box<[Option<InFlight>]>,
    free: Vec<usize>,
    bell: Arc<OwnedFd>,
    bell_is_read: bool,
}

impl KernelRing {
    /// Sets up a ring and tries it out. It must be used by the thread that made it.
    pub(crate) fn new() -> Result<Self, NoUring> {
        let mut ring = set_up().map_err(NoUring::diagnose)?;
        check_operations(&ring)?;
        try_out(&mut ring).map_err(NoUring::diagnose)?;
        let bell = new_bell().map_err(|source| NoUring::Other { source })?;
        Ok(Self {
            ring,
            slots: std::iter::repeat_with(|| None).take(N_SLOTS).collect(),
            free: (0..N_SLOTS).rev().collect(),
            bell: Arc::new(bell),
            bell_is_read: false,
        })
    }

    /// Whoever writes 8 bytes to it wakes the thread from [`enter`](Self::enter).
    pub(super) fn bell(&self) -> Arc<OwnedFd> {
        Arc::clone(&self.bell)
    }

    pub(super) fn has_room(&self) -> bool {
        !self.free.is_empty()
    }

    pub(super) fn is_idle(&self) -> bool {
        self.free.len() == N_SLOTS
    }

    /// Puts an operation into the ring; the kernel sees it at the next [`enter`](Self::enter).
    ///
    /// # Panics
    /// When there is no room.
    pub(super) fn push(&mut self, operation: InFlight) {
        let slot = self.free.pop().expect("the caller checked for room");
        let operation = self.slots[slot].insert(operation);
        let entry = entry_of(operation).user_data(slot as u64);
        // SAFETY: the entry names memory and a descriptor owned by the operation, which has just
        // been put into `slots` and stays there until its completion is popped (see the type).
        // Nothing touches the memory meanwhile: `slots` is only read by `pop` and the drop.
        let pushed = unsafe { self.ring.submission().push(&entry) };
        // Submissions not yet taken by the kernel are a part of those in `slots` and the bell's.
        pushed.expect("the submission queue has an entry for each slot");
    }

    /// Hands new operations to the kernel and, if allowed to sleep, waits for a completion or the
    /// bell. May return early. An error means that the ring is broken.
    pub(super) fn enter(&mut self, may_sleep: bool) -> io::Result<()> {
        self.read_bell();
        match self.ring.submit_and_wait(usize::from(may_sleep)) {
            Ok(_) => Ok(()),
            Err(error) => match error.raw_os_error() {
                Some(libc::EINTR) => Ok(()),
                Some(libc::EAGAIN | libc::EBUSY | libc::ENOMEM) => {
                    std::thread::park_timeout(RETRY_AFTER);
                    Ok(())
                }
                _ => Err(error),
            },
        }
    }

    /// The next completed operation with its result. An error means that the ring is broken.
    pub(super) fn pop(&mut self) -> io::Result<Option<(InFlight, io::Result<usize>)>> {
        while let Some((user_data, result)) = self.completion() {
            if user_data != BELL {
                return Ok(Some((self.take(user_data), result)));
            }
            self.bell_is_read = false;
            match result.map_err(|error| (error.raw_os_error(), error)) {
                Ok(_) | Err((Some(libc::EINTR | libc::EAGAIN), _)) => {}
                Err((_, error)) => return Err(error),
            }
        }
        Ok(None)
    }

    fn completion(&mut self) -> Option<(u64, io::Result<usize>)> {
        let completion = self.ring.completion().next()?;
        let result = usize::try_from(completion.result())
            .map_err(|_| io::Error::from_raw_os_error(-completion.result()));
        Some((completion.user_data(), result))
    }

    fn take(&mut self, user_data: u64) -> InFlight {
        let slot = usize::try_from(user_data).expect("a slot, as pushed");
        let operation = self.slots[slot].take().expect("the kernel completes an operation once");
        self.free.push(slot);
        operation
    }

    fn read_bell(&mut self) {
        if self.bell_is_read {
            return;
        }
        let bell = types::Fd(self.bell.as_raw_fd());
        let sink = BELL_SINK.as_ptr().cast::<u8>();
        let entry = opcode::Read::new(bell, sink, 8).build().user_data(BELL);
        // SAFETY: the 8 bytes are static, never freed, written by rings alone and read by nobody.
        // The descriptor is held by `self.bell` as long as the ring exists.
        let pushed = unsafe { self.ring.submission().push(&entry) };
        self.bell_is_read = pushed.is_ok();
    }
}

impl Drop for KernelRing {
    fn drop(&mut self) {
        for operation in self.slots.iter_mut().filter_map(Option::take) {
            match operation {
                InFlight::Transfer(transfer) => transfer.abandon(lost()),
                InFlight::Sync(guard) => guard.refuse(lost()),
            }
        }
    }
}

fn entry_of(operation: &mut InFlight) -> squeue::Entry {
    match operation {
        InFlight::Transfer(transfer) => {
            let direction = transfer.direction();
            let (file, offset, bytes) = transfer.piece();
            let file = types::Fd(file.as_fd().as_raw_fd());
            let len = u32::try_from(bytes.len()).expect("a piece is at most 1 GiB");
            let memory = bytes.as_mut_ptr();
            match direction {
                Direction::Read => opcode::Read::new(file, memory, len).offset(offset).build(),
                Direction::Write => opcode::Write::new(file, memory, len).offset(offset).build(),
            }
        }
        InFlight::Sync(guard) => opcode::Fsync::new(types::Fd(guard.file().as_fd().as_raw_fd()))
            .flags(types::FsyncFlags::DATASYNC)
            .build(),
    }
}

/// The best setup that the kernel knows: completions delivered only when the thread asks (6.1),
/// without interrupting it (5.19), or as ever.
fn set_up() -> io::Result<IoUring> {
    let setups: [fn(&mut io_uring::Builder); 3] = [
        |builder| {
            builder
                .setup_single_issuer()
                .setup_defer_taskrun()
                .setup_coop_taskrun()
                .setup_submit_all();
        },
        |builder| {
            builder.setup_coop_taskrun().setup_submit_all();
        },
        |_| {},
    ];
    let mut unknown = None;
    for setup in setups {
        let mut builder = IoUring::builder();
        // Children have no business in it.
        builder.dontfork();
        setup(&mut builder);
        match builder.build(N_ENTRIES) {
            Ok(ring) => return Ok(ring),
            Err(error) if error.raw_os_error() == Some(libc::EINVAL) => unknown = Some(error),
            Err(error) => return Err(error),
        }
    }
    Err(unknown.expect("the loop ran"))
}

fn check_operations(ring: &IoUring) -> Result<(), NoUring> {
    let mut probe = Probe::new();
    match ring.submitter().register_probe(&mut probe) {
        Ok(()) => {}
        // The probe itself came with 5.6, and so did plain reads and writes.
        Err(error) if error.raw_os_error() == Some(libc::EINVAL) => {
            return Err(NoUring::TooOld { operation: "list its operations" });
        }
        Err(error) => return Err(NoUring::diagnose(error)),
    }
    let needed = [
        (opcode::Read::CODE, "read"),
        (opcode::Write::CODE, "write"),
        (opcode::Fsync::CODE, "fsync"),
    ];
    match needed.into_iter().find(|&(code, _)| !probe.is_supported(code)) {
        None => Ok(()),
        Some((_, operation)) => Err(NoUring::TooOld { operation }),
    }
}

/// Runs one operation that does nothing: filters forbid setup and enter apart.
fn try_out(ring: &mut IoUring) -> io::Result<()> {
    // SAFETY: it names no memory and no descriptor.
    let pushed = unsafe { ring.submission().push(&opcode::Nop::new().build()) };
    pushed.expect("a new ring is empty");
    while ring.completion().next().is_none() {
        match ring.submit_and_wait(1) {
            Err(error) if error.raw_os_error() != Some(libc::EINTR) => return Err(error),
            _ => {}
        }
    }
    Ok(())
}

fn new_bell() -> io::Result<OwnedFd> {
    // SAFETY: the call takes no memory.
    let fd = unsafe { libc::eventfd(0, libc::EFD_CLOEXEC) };
    if fd < 0 {
        return Err(io::Error::last_os_error());
    }
    // SAFETY: the descriptor is new and nobody else's.
    Ok(unsafe { OwnedFd::from_raw_fd(fd) })
}

#[cfg(test)]
mod tests;
