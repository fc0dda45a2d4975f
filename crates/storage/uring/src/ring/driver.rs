use super::kernel_ring::{InFlight, KernelRing};
use super::queue::Queue;
use crate::bulk_io::Request;
use crate::transfer::{Step, lost};
use std::collections::VecDeque;
use std::io;
use std::sync::Arc;

/// The loop of a ring's thread: requests into the ring, completions to their callers.
pub(super) struct Driver {
    // Goes first: it answers what the kernel still holds.
    ring: KernelRing,
    /// Taken from the queue, waiting for a place in the ring.
    backlog: VecDeque<Request>,
    queue: Arc<Queue>,
    // Goes last, so that nothing is left in the queue without anybody to run it.
    _last: CloseQueue,
}

impl Driver {
    pub(super) fn new(ring: KernelRing, queue: Arc<Queue>) -> Self {
        Self { ring, backlog: VecDeque::new(), _last: CloseQueue(Arc::clone(&queue)), queue }
    }

    /// Runs until the queue is closed and everything is done, or the ring breaks.
    pub(super) fn run(mut self) {
        loop {
            let open = self.queue.take(&mut self.backlog);
            self.submit_backlog();
            if !open && self.backlog.is_empty() && self.ring.is_idle() {
                return;
            }
            let entered = self.ring.enter(self.queue.may_sleep(open));
            self.queue.wake_up();
            if let Err(error) = entered.and_then(|()| self.reap()) {
                // Dropping the driver answers everybody.
                tracing::error!(%error, "io_uring failed; all further operations on this drive will fail");
                return;
            }
        }
    }

    fn submit_backlog(&mut self) {
        while self.ring.has_room()
            && let Some(request) = self.backlog.pop_front()
        {
            match request {
                Request::Transfer(transfer) => self.ring.push(InFlight::Transfer(transfer)),
                Request::Sync(mut guard) => match guard.begin() {
                    Ok(()) => self.ring.push(InFlight::Sync(guard)),
                    Err(error) => self.backlog.extend(guard.end(Err(error)).map(Request::Sync)),
                },
            }
        }
    }

    fn reap(&mut self) -> io::Result<()> {
        while let Some((operation, result)) = self.ring.pop()? {
            self.complete(operation, result);
        }
        Ok(())
    }

    fn complete(&mut self, operation: InFlight, result: io::Result<usize>) {
        match operation {
            InFlight::Transfer(mut transfer) => match transfer.advance(result) {
                Step::Done(result) => transfer.finish(result),
                // Before all others: half of it is done.
                Step::Again => self.backlog.push_front(Request::Transfer(transfer)),
            },
            InFlight::Sync(mut guard) => {
                let result = result.map(drop);
                if guard.is_to_be_repeated(&result) {
                    self.backlog.push_front(Request::Sync(guard));
                } else {
                    self.backlog.extend(guard.end(result).map(Request::Sync));
                }
            }
        }
    }
}

/// Closes the queue when the thread ends, however it ends.
struct CloseQueue(Arc<Queue>);

impl Drop for CloseQueue {
    fn drop(&mut self) {
        for request in self.0.break_down() {
            request.refuse(lost());
        }
    }
}
