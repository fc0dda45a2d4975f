use super::file::{Found, GuardFile};
use super::record::GuardRecord;
use crate::error::Error;
use crate::one_thread::SimulatedDrives;
use lakeport_env::{DriveCall, wait_for_drives};
use lakeport_types::{ClusterId, NodeId};
use parking_lot::{Condvar, Mutex};
use std::fmt;
use std::io;
use std::path::PathBuf;
use std::sync::Arc;
use std::thread;
use std::time::{Duration, Instant};

/// A guard that hasn't flushed a record for this long has failed: its drive hangs, and every commit
/// waits for it. As long as copies of the metadata store get.
const STALL_LIMIT: Duration = Duration::from_secs(5);
/// What a guard gets at least when its time has passed while something else was waited for.
const LAST_CHANCE: Duration = Duration::from_millis(500);
/// The pause after each write of a trailing guard.
const TRAILING_PAUSE: Duration = Duration::from_secs(1);

/// A record on its way; compare [`VoteGuard::wait`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Ticket(u64, Instant);

impl Ticket {
    /// Starts its time limit anew.
    pub(crate) fn renewed(self) -> Self {
        Self(self.0, Instant::now())
    }
}

/// The guards of a node: one file in each directory given, each with a thread of its own, so that
/// several are written at the same time. Without directories every call succeeds at once.
pub(crate) struct VoteGuard {
    dirs: Vec<Arc<GuardDir>>,
    simulated: Option<Arc<dyn SimulatedDrives>>,
}

struct GuardDir {
    path: PathBuf,
    /// [`STALL_LIMIT`], except in tests.
    limit: Duration,
    state: Mutex<State>,
    changed: Condvar,
}

#[derive(Default)]
struct State {
    /// The newest record not yet taken by the thread. A newer one replaces it: it says more.
    wanted: Option<(u64, Arc<[u8]>)>,
    done: u64,
    failed: bool,
    stop: bool,
    is_trailing: bool,
}

impl VoteGuard {
    /// Opens the guards of all directories and returns the newest record among them.
    ///
    /// A directory that can't be used, or hangs, is left out as long as another one can. Fails with
    /// [`Error::GuardUnusable`] if none can be used, and with [`Error::GuardForeign`] if one
    /// belongs to another node.
    pub(crate) fn open(
        dirs: &[PathBuf],
        cluster: ClusterId,
        node: NodeId,
    ) -> Result<(Self, Option<GuardRecord>), Error> {
        let mut files = Vec::new();
        let mut newest: Option<GuardRecord> = None;
        let mut reason = String::new();
        let open = |dir: PathBuf| DriveCall::start(dir.clone(), move || GuardFile::open(&dir));
        let opened = wait_for_drives(dirs.iter().cloned().map(open));
        for (dir, opened) in dirs.iter().zip(opened) {
            match opened.and_then(|opened| opened) {
                Ok((file, Found::Nothing)) => {
                    tracing::debug!(dir = %dir.display(), "created the Raft vote file");
                    files.push(file);
                }
                Ok((file, Found::Record(record))) => {
                    if (record.cluster, record.node) != (cluster, node) {
                        return Err(Error::GuardForeign {
                            path: file.path().to_owned(),
                            cluster: record.cluster,
                            node: record.node,
                        });
                    }
                    files.push(file);
                    if newest.as_ref().is_none_or(|n| n.sequence < record.sequence) {
                        newest = Some(record);
                    }
                }
                Err(e) => {
                    tracing::error!(dir = %dir.display(), error = %e, "skipping an unusable Raft vote file");
                    reason = format!("{}: {e}", dir.display());
                }
            }
        }
        if files.is_empty() && !dirs.is_empty() {
            return Err(Error::GuardUnusable { reason });
        }
        let dirs = files.into_iter().map(|mut file| {
            let path = file.path().to_owned();
            GuardDir::spawn(path, STALL_LIMIT, move |record| file.write(record))
        });
        let guard = Self { dirs: dirs.collect(), simulated: None };
        Ok((guard, newest))
    }

    /// The guard of a simulated node, and its record.
    pub(crate) fn simulated(drives: Arc<dyn SimulatedDrives>) -> (Self, Option<GuardRecord>) {
        let found = GuardRecord::decode(&drives.guard_record()).ok();
        let guard = Self { dirs: Vec::new(), simulated: Some(drives) };
        (guard, found)
    }

    /// Makes the guards in these directories, and no others, trailing ones: they are written once a second, and nobody waits
    /// for them while another guard works.
    pub(crate) fn set_trailing(&self, trailing: &[PathBuf]) {
        for dir in &self.dirs {
            dir.state.lock().is_trailing = trailing.iter().any(|one| dir.path.starts_with(one));
            dir.changed.notify_all();
        }
    }

    /// Sends a record on its way. Records must come in the order of their sequence.
    pub(crate) fn submit(&self, record: &GuardRecord) -> Ticket {
        if !self.dirs.is_empty() {
            let bytes: Arc<[u8]> = record.encode().into();
            for dir in &self.dirs {
                if dir.state.lock().wanted.replace((record.sequence, bytes.clone())).is_none() {
                    dir.changed.notify_all();
                }
            }
        }
        if let Some(drives) = &self.simulated {
            drives.submit_guard_record(&record.encode());
        }
        Ticket(record.sequence, Instant::now())
    }

    /// Waits until a record, or a newer one, is flushed in every guard that still works. One that
    /// hangs is waited for once, for five seconds from when it was submitted.
    ///
    /// # Durability
    /// As long as one guard works, the record is flushed in it. When the last one has failed, the
    /// node goes on without: an old record is never ahead of the log, it only proves less.
    pub(crate) fn wait(&self, ticket: Ticket) {
        // All of them are written at the same time.
        let last_chance = Instant::now() + LAST_CHANCE;
        let wait = |dir: &&Arc<GuardDir>| dir.wait(ticket, last_chance.max(ticket.1 + dir.limit));
        let n_flushed = self.dirs.iter().filter(wait).count();
        if n_flushed == 0 && self.dirs.iter().any(|dir| dir.state.lock().is_trailing) {
            self.set_trailing(&[]);
            self.wait(ticket.renewed());
        }
        if let Some(drives) = &self.simulated {
            drives.flush_guard();
        }
    }

    /// Guards that work, and guards there are.
    pub(crate) fn health(&self) -> (usize, usize) {
        let working = |dir: &&Arc<GuardDir>| !dir.state.lock().failed;
        (self.dirs.iter().filter(working).count(), self.dirs.len())
    }
}

impl Drop for VoteGuard {
    /// The threads finish the record they have and end by themselves. Nobody waits for them: a drive
    /// may hang for ever.
    fn drop(&mut self) {
        for dir in &self.dirs {
            dir.state.lock().stop = true;
            dir.changed.notify_all();
        }
    }
}

impl GuardDir {
    /// Starts the thread that flushes records by `write`.
    fn spawn(
        path: PathBuf,
        limit: Duration,
        write: impl FnMut(&[u8]) -> io::Result<()> + Send + 'static,
    ) -> Arc<Self> {
        let dir = Arc::new(Self {
            path,
            limit,
            state: Mutex::new(State::default()),
            changed: Condvar::new(),
        });
        let worker = dir.clone();
        thread::Builder::new()
            .name("raft-guard".into())
            .spawn(move || worker.run(write))
            .expect("the system can start a thread");
        dir
    }

    fn run(&self, mut write: impl FnMut(&[u8]) -> io::Result<()>) {
        while let Some((sequence, bytes)) = self.next() {
            let result = write(&bytes);
            let mut state = self.state.lock();
            match result {
                Ok(()) => state.done = sequence,
                Err(e) => self.fail(&mut state, &e),
            }
            self.changed.notify_all();
            self.changed.wait_while_for(
                &mut state,
                |now| now.is_trailing && !now.stop,
                TRAILING_PAUSE,
            );
        }
    }

    /// Waits for a record, and gives the guard up when it isn't flushed by then. Returns whether it is flushed.
    fn wait(&self, ticket: Ticket, until: Instant) -> bool {
        let mut state = self.state.lock();
        while state.done < ticket.0 && !state.failed && !state.is_trailing {
            let timed_out = self.changed.wait_until(&mut state, until).timed_out();
            if timed_out && state.done < ticket.0 {
                let limit = self.limit.as_millis();
                self.fail(&mut state, &format_args!("no response within {limit} ms"));
            }
        }
        state.done >= ticket.0
    }

    /// A failed flush is final: what the drive says later proves nothing.
    fn fail(&self, state: &mut State, error: &dyn fmt::Display) {
        if std::mem::replace(&mut state.failed, true) {
            return;
        }
        metrics::gauge!("lakeport_raft_vote_guards", "state" => "working").decrement(1.0);
        metrics::gauge!("lakeport_raft_vote_guards", "state" => "failed").increment(1.0);
        tracing::error!(path = %self.path.display(), %error, "failed to write the Raft vote file");
    }

    fn next(&self) -> Option<(u64, Arc<[u8]>)> {
        let mut state = self.state.lock();
        loop {
            if state.failed {
                return None;
            }
            if let Some(wanted) = state.wanted.take() {
                return Some(wanted);
            }
            if state.stop {
                return None;
            }
            self.changed.wait(&mut state);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::super::record::tests::sample;
    use super::*;
    use std::sync::mpsc::channel;
    use uuid::Uuid;

    const CLUSTER: ClusterId = ClusterId(Uuid::from_u128(0x1234));

    fn open(dirs: &[PathBuf]) -> Result<Option<u64>, Error> {
        let (_, newest) = VoteGuard::open(dirs, CLUSTER, NodeId(1))?;
        Ok(newest.map(|r| r.sequence))
    }

    #[test]
    fn a_waited_record_is_in_every_directory() {
        let dirs: Vec<_> = (0..3).map(|_| tempfile::tempdir().unwrap()).collect();
        let paths: Vec<_> = dirs.iter().map(|d| d.path().to_owned()).collect();
        let (guard, newest) = VoteGuard::open(&paths, CLUSTER, NodeId(1)).unwrap();
        assert_eq!(newest, None);
        for sequence in 1..20 {
            let ticket = guard.submit(&sample(sequence));
            if sequence % 3 == 0 {
                guard.wait(ticket);
                for path in &paths {
                    assert!(open(std::slice::from_ref(path)).unwrap() >= Some(sequence));
                }
            }
        }
    }

    /// A drive that hangs is waited for once, and not when the guard is dropped; the others go on.
    #[test]
    fn a_guard_that_hangs_is_given_up() {
        let (_until_the_end, hangs) = channel::<()>();
        let hanging = GuardDir::spawn("hangs".into(), Duration::ZERO, move |_| {
            hangs.recv().map_err(io::Error::other)
        });
        let (written, records) = channel();
        let working = GuardDir::spawn("works".into(), STALL_LIMIT, move |record| {
            written.send(record.to_vec()).map_err(io::Error::other)
        });
        let guard = VoteGuard { dirs: vec![hanging, working], simulated: None };
        for sequence in 1..4 {
            guard.wait(guard.submit(&sample(sequence)));
            assert_eq!(guard.health(), (1, 2));
            assert_eq!(records.recv().unwrap(), sample(sequence).encode());
        }
        drop(guard);
    }

    #[test]
    fn a_trailing_guard_is_waited_for_only_once_the_others_have_failed() {
        let (release, blocked) = channel::<()>();
        let (written, records) = channel();
        let disk = GuardDir::spawn("disk/guard".into(), STALL_LIMIT, move |record| {
            let _ = blocked.recv();
            written.send(record.to_vec()).map_err(io::Error::other)
        });
        let flash = GuardDir::spawn("flash/guard".into(), STALL_LIMIT, |record| {
            if record == sample(10).encode() { Err(io::Error::other("worn")) } else { Ok(()) }
        });
        let guard = VoteGuard { dirs: vec![disk, flash], simulated: None };
        guard.set_trailing(&["disk".into()]);
        (1..10).for_each(|sequence| guard.wait(guard.submit(&sample(sequence))));
        assert_eq!((guard.health(), records.try_iter().count()), ((2, 2), 0));
        drop(release);
        assert!(records.iter().take(2).any(|record| record == sample(9).encode()));
        guard.wait(guard.submit(&sample(10)));
        assert_eq!(records.try_recv(), Ok(sample(10).encode()));
    }

    #[test]
    fn the_newest_of_all_directories_counts() {
        let a = tempfile::tempdir().unwrap();
        let b = tempfile::tempdir().unwrap();
        let a = a.path().to_owned();
        let b = b.path().to_owned();
        for (path, sequence) in [(&a, 5), (&b, 9)] {
            let (guard, _) =
                VoteGuard::open(std::slice::from_ref(path), CLUSTER, NodeId(1)).unwrap();
            guard.wait(guard.submit(&sample(sequence)));
        }
        assert_eq!(open(&[a, b]).unwrap(), Some(9));
    }

    #[test]
    fn the_guard_of_another_node_is_refused() {
        let dir = tempfile::tempdir().unwrap();
        let paths = [dir.path().to_owned()];
        let (guard, _) = VoteGuard::open(&paths, CLUSTER, NodeId(1)).unwrap();
        guard.wait(guard.submit(&sample(1)));
        let other = VoteGuard::open(&paths, CLUSTER, NodeId(2)).err();
        assert!(matches!(other, Some(Error::GuardForeign { .. })));
    }

    #[test]
    fn one_unusable_directory_of_two_is_left_out() {
        let dir = tempfile::tempdir().unwrap();
        let file = dir.path().join("file");
        std::fs::write(&file, b"x").unwrap();
        let unusable = file.join("below");
        let (guard, _) =
            VoteGuard::open(&[unusable.clone(), dir.path().to_owned()], CLUSTER, NodeId(1))
                .unwrap();
        assert_eq!(guard.health(), (1, 1));
        let none = VoteGuard::open(&[unusable], CLUSTER, NodeId(1)).err();
        assert!(matches!(none, Some(Error::GuardUnusable { .. })));
    }
}
