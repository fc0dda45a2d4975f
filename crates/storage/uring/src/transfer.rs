use crate::gate::Permit;
use crate::io_metrics::Op;
use crate::open_file::OpenFile;
use lakeport_env::{ALIGN, AlignedBuf};
use std::io;
use std::sync::Arc;
use std::time::Instant;
use tokio::sync::oneshot;

/// Most bytes handed to the kernel in one piece. Below the kernel's own limit of 2 GiB less a page,
/// and a multiple of every alignment; more than any shard write has.
const MAX_PIECE_BYTES: usize = 1 << 30;

/// How often one piece may fail for a passing reason (a signal, no memory for the request) before
/// that counts as an error. A drive that is merely busy doesn't answer so.
const MAX_PASSING_FAILURES: u32 = 100;

pub(crate) type Transferred = (io::Result<()>, AlignedBuf);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Direction {
    Read,
    Write,
}

/// One read or write of a whole buffer, in as many pieces as the kernel makes of it. Owns the
/// buffer until it is finished.
pub(crate) struct Transfer {
    file: Arc<OpenFile>,
    direction: Direction,
    offset: u64,
    buf: AlignedBuf,
    progress: Progress,
    answer: oneshot::Sender<Transferred>,
    started: Instant,
    _permit: Box<Permit>,
}

#[derive(Debug)]
pub(crate) enum Step {
    /// Hand the rest to the kernel.
    Again,
    /// Finish with this result.
    Done(io::Result<()>),
}

impl Transfer {
    pub(crate) fn new(
        file: Arc<OpenFile>,
        direction: Direction,
        offset: u64,
        buf: AlignedBuf,
        permit: Permit,
        answer: oneshot::Sender<Transferred>,
    ) -> Self {
        let progress = Progress::new(direction, buf.capacity());
        Self {
            file,
            direction,
            offset,
            buf,
            progress,
            answer,
            started: Instant::now(),
            _permit: Box::new(permit),
        }
    }

    pub(crate) fn direction(&self) -> Direction {
        self.direction
    }

    /// The next piece: the file, its offset there, and its bytes in the buffer.
    pub(crate) fn piece(&mut self) -> (&OpenFile, u64, &mut [u8]) {
        let done = self.progress.done;
        let end = self.buf.capacity().min(done + MAX_PIECE_BYTES);
        (&self.file, self.offset + done as u64, &mut self.buf.whole_mut()[done..end])
    }

    /// Takes note of what became of the piece.
    pub(crate) fn advance(&mut self, result: io::Result<usize>) -> Step {
        self.progress.advance(result)
    }

    /// Answers the caller and gives the buffer back.
    pub(crate) fn finish(self, result: io::Result<()>) {
        let op = match self.direction {
            Direction::Read => Op::Read,
            Direction::Write => Op::Write,
        };
        let took = self.started.elapsed();
        self.file.common.metrics.observe(op, took, &result);
        // A caller that is gone wants neither the answer nor the buffer.
        let _ = self.answer.send((result, self.buf));
    }

    /// Answers the caller with another buffer and never frees the one the kernel may still use.
    pub(crate) fn abandon(self, error: io::Error) {
        let other = AlignedBuf::zeroed(self.buf.capacity());
        std::mem::forget(self.buf);
        let _ = self.answer.send((Err(error), other));
    }
}

#[derive(Debug)]
struct Progress {
    direction: Direction,
    capacity: usize,
    /// Always a multiple of [`ALIGN`], so that the rest can go past the page cache too.
    done: usize,
    passing_failures: u32,
}

impl Progress {
    fn new(direction: Direction, capacity: usize) -> Self {
        Self { direction, capacity, done: 0, passing_failures: 0 }
    }

    fn advance(&mut self, result: io::Result<usize>) -> Step {
        match result {
            Ok(n) => {
                // A piece that ends within a page is done again from that page's start: the same
                // bytes to or from the same place.
                let whole_pages = n / ALIGN * ALIGN;
                self.done += whole_pages;
                if self.done == self.capacity {
                    return Step::Done(Ok(()));
                }
                if whole_pages > 0 {
                    self.passing_failures = 0;
                    return Step::Again;
                }
                Step::Done(Err(self.no_progress()))
            }
            Err(error) if is_passing(&error) && self.passing_failures < MAX_PASSING_FAILURES => {
                self.passing_failures += 1;
                Step::Again
            }
            Err(error) => Step::Done(Err(error)),
        }
    }

    /// Not even a page: the file ends here.
    fn no_progress(&self) -> io::Error {
        match self.direction {
            Direction::Read => io::ErrorKind::UnexpectedEof.into(),
            Direction::Write => io::ErrorKind::WriteZero.into(),
        }
    }
}

/// Whether the kernel asks to try again: interrupted, or out of requests for the moment.
pub(crate) fn is_passing(error: &io::Error) -> bool {
    use io::ErrorKind::{Interrupted, WouldBlock};
    matches!(error.kind(), Interrupted | WouldBlock)
}

/// The answer of an operation whose thread is gone.
pub(crate) fn lost() -> io::Error {
    io::Error::other("the drive's I/O thread stopped; the outcome is unknown")
}

/// The answer of an operation that was never started.
pub(crate) fn shut() -> io::Error {
    io::Error::other("the drive is closed")
}

#[cfg(test)]
mod tests {
    use super::*;
    use io::ErrorKind;

    const EIO: i32 = 5;

    /// Runs a transfer of three pages over the kernel's answers.
    fn check(
        direction: Direction,
        answers: impl IntoIterator<Item = io::Result<usize>>,
    ) -> (Result<(), ErrorKind>, usize) {
        let mut progress = Progress::new(direction, 3 * ALIGN);
        for answer in answers {
            if let Step::Done(result) = progress.advance(answer) {
                return (result.map_err(|error| error.kind()), progress.done);
            }
        }
        panic!("not finished: {progress:?}");
    }

    #[test]
    fn short_transfers_go_on_where_they_stopped() {
        use Direction::{Read, Write};
        for direction in [Read, Write] {
            assert_eq!(check(direction, [Ok(3 * ALIGN)]), (Ok(()), 3 * ALIGN));
            let in_three = [Ok(ALIGN), Ok(ALIGN), Ok(ALIGN)];
            assert_eq!(check(direction, in_three), (Ok(()), 3 * ALIGN));
            let within_a_page = [Ok(ALIGN + 512), Ok(2 * ALIGN)];
            assert_eq!(check(direction, within_a_page), (Ok(()), 3 * ALIGN));
        }
    }

    #[test]
    fn an_end_that_does_not_move_is_an_end() {
        use Direction::{Read, Write};
        let eof = Err(ErrorKind::UnexpectedEof);
        assert_eq!(check(Read, [Ok(0)]), (eof, 0));
        assert_eq!(check(Read, [Ok(2 * ALIGN), Ok(0)]), (eof, 2 * ALIGN));
        assert_eq!(check(Read, [Ok(ALIGN), Ok(100)]), (eof, ALIGN));
        assert_eq!(check(Write, [Ok(512)]), (Err(ErrorKind::WriteZero), 0));
    }

    #[test]
    fn passing_failures_are_tried_again_but_not_for_ever() {
        let interrupted = || Err(ErrorKind::Interrupted.into());
        let few = (0..MAX_PASSING_FAILURES).map(|_| interrupted()).chain([Ok(3 * ALIGN)]);
        assert_eq!(check(Direction::Write, few), (Ok(()), 3 * ALIGN));
        let many = (0..=MAX_PASSING_FAILURES).map(|_| interrupted());
        assert_eq!(check(Direction::Write, many), (Err(ErrorKind::Interrupted), 0));
    }

    proptest::proptest! {
        /// Whatever pieces the kernel makes of it, a transfer ends, and it is a success only when
        /// every page was done, each piece beginning where whole pages ended.
        #[test]
        fn always_ends_and_succeeds_only_when_whole(
            n_pages in 1usize..50,
            answers in proptest::collection::vec(0usize..8 * ALIGN, 50..51),
        ) {
            let mut progress = Progress::new(Direction::Write, n_pages * ALIGN);
            let mut pages_done = 0;
            let mut ended = false;
            for answer in answers {
                let answer = answer.min((n_pages - pages_done) * ALIGN);
                pages_done += answer / ALIGN;
                let step = progress.advance(Ok(answer));
                assert_eq!(progress.done, pages_done * ALIGN);
                match step {
                    Step::Again => assert!(pages_done < n_pages),
                    Step::Done(result) => {
                        assert_eq!(result.is_ok(), pages_done == n_pages);
                        assert!(result.is_ok() || answer < ALIGN);
                        ended = true;
                        break;
                    }
                }
            }
            assert!(ended, "not finished: {progress:?}");
        }
    }

    #[test]
    fn a_real_error_ends_it() {
        let mut progress = Progress::new(Direction::Read, 3 * ALIGN);
        assert!(matches!(progress.advance(Ok(ALIGN)), Step::Again));
        let step = progress.advance(Err(io::Error::from_raw_os_error(EIO)));
        let Step::Done(Err(error)) = step else {
            panic!("{step:?}");
        };
        assert_eq!(error.raw_os_error(), Some(EIO));
    }
}
