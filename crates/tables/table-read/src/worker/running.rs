//! The node's side of a task: it starts the task, serves its reads, and explains a worker's death.

use super::protocol::{Found, Message, READ_BYTES_MAX, Read, Start, broken, decode, encode, kind};
use super::serve::{Handler, Server};
use super::verdicts::{self, Scope};
use super::{Host, Task, counters};
use crate::error::Error;
use crate::iceberg::files::Files;
use crate::store::StoreError;
use bytes::Bytes;
use futures::TryStreamExt;
use lakeport_worker::{Death, Frame, Link, Supervisor, Worker};
use serde::Serialize;
use std::collections::HashMap;
use std::io::{self, ErrorKind};
use std::marker::PhantomData;
use std::time::{Duration, Instant};

/// What a task on a thread sizes its buffers by.
const THREAD_MEMORY_BYTES: u64 = 2 << 30;

/// One message may have this fraction of a worker's limit, because the node holds it.
const MESSAGES_PER_LIMIT: u64 = 4;

/// An abandoned task may run on for this time, which costs less than starting another worker.
const DRAIN_TIME: Duration = Duration::from_millis(15);

impl Files {
    /// Runs a task that sends no messages. Inside a worker it runs in place. Blocks.
    pub fn run<T: Task>(&self, task: &T) -> Result<T::Output, Error> {
        match &self.store.node {
            Some(node) => {
                let host = Host { files: self.clone(), node: node.clone() };
                decode::<T>(&encode(task)?)?.run(&host)
            }
            None => self.start(task)?.finish(),
        }
    }

    /// Starts a task in a worker, which may read these files. Blocks.
    pub fn start<T: Task>(&self, task: &T) -> Result<Running<T>, Error> {
        let session = Session::start(self, Handler::of::<T>(), &task.variant(), &encode(task)?)?;
        Ok(Running { session, task: PhantomData })
    }
}

/// A task in a worker. Its methods block until the query of its files is cancelled. Dropping it stops the task.
///
/// They fail with [`Error::Undecodable`] if the task ends its worker, or has ended one before.
pub struct Running<T> {
    session: Session,
    task: PhantomData<fn() -> T>,
}

impl<T: Task> Running<T> {
    /// Returns the task's next message; `None` once it has succeeded, and its error if it has failed.
    pub fn receive(&mut self) -> Result<Option<Message>, Error> {
        self.session.receive()
    }

    /// Answers the last message, which the task sent by [`Host::ask`].
    pub fn reply(&mut self, head: &impl Serialize, body: &[u8]) -> Result<(), Error> {
        self.session.reply(&encode(head)?, &[body])
    }

    /// Waits for the task's output. The task must send no further message.
    pub fn finish(mut self) -> Result<T::Output, Error> {
        if self.session.receive()?.is_some() {
            return Err(broken(format!("nobody reads a message of the task '{}'", T::NAME)));
        }
        decode(&self.session.output.take().unwrap_or_default())
    }
}

enum Peer {
    Process(&'static Supervisor, Worker),
    /// The thread ends when the link is closed.
    Thread(Link),
}

impl Peer {
    fn new(handler: Handler) -> io::Result<Self> {
        if let Some(supervisor) = Supervisor::installed() {
            return Ok(Self::Process(supervisor, supervisor.take()?));
        }
        let (link, socket) = Link::pair()?;
        Server::new(Link::new(socket), vec![handler]).start_thread(None)?;
        Ok(Self::Thread(link))
    }

    fn link(&mut self) -> &mut Link {
        match self {
            Self::Process(_, worker) => &mut worker.link,
            Self::Thread(link) => link,
        }
    }

    fn put_back(self) {
        if let Self::Process(supervisor, worker) = self {
            supervisor.put_back(worker);
        }
    }
}

struct Session {
    files: Files,
    name: &'static str,
    memory_bytes: u64,
    scope: Scope,
    /// Absent once the task has ended.
    peer: Option<Peer>,
    /// Whether the worker waits for an answer.
    is_asked: bool,
    /// The id of the verdict on each object that the task has read, by key.
    read: HashMap<String, [u8; 32]>,
    /// The key of the object that the task decodes, which is blamed for the worker's death.
    used: String,
    /// The JSON of a successful task's output.
    output: Option<Bytes>,
}

impl Session {
    fn start(files: &Files, handler: Handler, variant: &str, task: &[u8]) -> Result<Self, Error> {
        let name = handler.name;
        if files.store.node.is_some() {
            return Err(broken(format!("a worker can't start the task '{name}'")));
        }
        let limits = Supervisor::installed().map(|supervisor| supervisor.limits);
        let memory_bytes = limits.map_or(THREAD_MEMORY_BYTES, |limits| limits.limit_bytes);
        let peer = Peer::new(handler).map_err(|error| {
            StoreError::unavailable(format!("a worker process can't be started: {error}"))
        })?;
        let is_background = matches!(&peer, Peer::Process(_, worker) if worker.is_background);
        let table = files.table.clone();
        let start = encode(&Start { name: name.to_owned(), table, memory_bytes, is_background })?;
        metrics::counter!("lakeport_worker_tasks_total", "task" => name).increment(1);
        let mut session = Self {
            files: files.clone(),
            name,
            memory_bytes,
            scope: Scope::new(name, variant, memory_bytes),
            peer: Some(peer),
            is_asked: false,
            read: HashMap::new(),
            used: String::new(),
            output: None,
        };
        session.send(kind::START, &start, &[task])?;
        Ok(session)
    }

    fn send(&mut self, kind: u8, head: &[u8], body: &[&[u8]]) -> Result<(), Error> {
        let link = self.peer.as_mut().ok_or(Error::Cancelled)?.link();
        let sent = link.send(kind, head, body, &|| self.files.cancel.is_cancelled());
        sent.map_err(|error| self.explain(&error))
    }

    fn reply(&mut self, head: &[u8], body: &[&[u8]]) -> Result<(), Error> {
        if !std::mem::take(&mut self.is_asked) {
            return Err(broken(format!("the task '{}' expects no reply", self.name)));
        }
        self.send(kind::REPLY, head, body)
    }

    fn receive(&mut self) -> Result<Option<Message>, Error> {
        while self.output.is_none() {
            if self.is_asked {
                return Err(broken(format!("the task '{}' waits for a reply", self.name)));
            }
            if self.files.cancel.is_cancelled() {
                return Err(Error::Cancelled);
            }
            let link = self.peer.as_mut().ok_or(Error::Cancelled)?.link();
            let bytes_max = self.memory_bytes / MESSAGES_PER_LIMIT;
            let frame = link.receive(bytes_max, &|| self.files.cancel.is_cancelled());
            let Frame { kind, head, body } = frame.map_err(|error| self.explain(&error))?;
            self.is_asked = expects_reply(kind);
            match kind {
                kind::SEND | kind::ASK => return Ok(Some(Message { head, body })),
                kind::READ | kind::HEAD => self.serve(&decode(&head)?, kind == kind::READ)?,
                kind::USES => self.used = String::from_utf8_lossy(&head).into_owned(),
                kind::COUNTERS => counters::add(decode(&head)?),
                kind::DONE => self.end(&head)?,
                _ => {
                    self.peer = None;
                    let panic = String::from_utf8_lossy(&head);
                    tracing::error!(task = self.name, %panic, "a decoder panicked");
                    return Err(self.blame("panic", DAMAGED.to_owned()));
                }
            }
        }
        Ok(None)
    }

    fn end(&mut self, result: &Bytes) -> Result<(), Error> {
        if let Some(peer) = self.peer.take() {
            peer.put_back();
        }
        let output: Result<&serde_json::value::RawValue, Error> =
            serde_json::from_slice(result).map_err(broken)?;
        self.output = Some(result.slice_ref(output?.get().as_bytes()));
        Ok(())
    }

    /// Answers a read, unless a verdict on the object ends the task.
    fn serve(&mut self, read: &Read, wants_bytes: bool) -> Result<(), Error> {
        let mut pieces = Vec::new();
        let found = self.find(read, wants_bytes.then_some(&mut pieces));
        if self.files.cancel.is_cancelled() {
            return Err(Error::Cancelled);
        }
        if wants_bytes && let Ok((object, _)) = &found {
            let id = self.scope.id_of(&read.bucket, object);
            if self.read.insert(read.key.clone(), id) != Some(id)
                && let Some(verdicts) = verdicts::installed()
                && let Some(Some(why)) =
                    self.files.cancel.wait(&self.files.handle, verdicts.get(id))
            {
                count_failure("verdict");
                return Err(Error::Undecodable { path: read.key.clone(), why });
            }
        }
        let pieces: Vec<&[u8]> = pieces.iter().map(|piece| &piece[..]).collect();
        self.reply(&encode(&found)?, &pieces)
    }

    /// Looks up an object, and reads the start of the requested range into `pieces`.
    fn find(&self, read: &Read, pieces: Option<&mut Vec<Bytes>>) -> Found {
        let Files { store, table, .. } = &self.files;
        let Read { bucket, key, range } = read;
        if *bucket != table.bucket || !table.contains(key) {
            return Err(StoreError::Refused { what: format!("'{key}' is outside of the table") });
        }
        self.files.wait(async {
            let Some(pieces) = pieces else {
                return Ok((store.head(bucket, key).await?, 0..0));
            };
            // The store takes an empty range for none.
            let range = range.clone().filter(|range| !range.is_empty());
            let wanted = range.clone().unwrap_or(0..u64::MAX);
            let end = wanted.end.min(wanted.start.saturating_add(READ_BYTES_MAX));
            let (object, _, body) = match store.read(bucket, key, Some(wanted.start..end)).await {
                // An empty object has no range.
                Err(StoreError::Range { size: 0 }) if range.is_none() => {
                    return Ok((store.head(bucket, key).await?, 0..0));
                }
                read => read?,
            };
            *pieces = body.try_collect().await?;
            let range = wanted.start..wanted.end.min(object.size);
            Ok((object, range))
        })
    }

    /// Ends the worker after a failure of its link, and returns the task's error.
    fn explain(&mut self, error: &io::Error) -> Error {
        let death = match (error.kind(), self.peer.take()) {
            (ErrorKind::TimedOut, _) => return Error::Cancelled,
            (ErrorKind::FileTooLarge, _) => Ok(Death::Memory),
            (_, Some(Peer::Process(_, worker))) => worker.death(),
            _ => return broken(error),
        };
        match death {
            Ok(Death::Memory) => {
                let why = format!(
                    "it needs more than the {} MiB of a worker; if it is valid, raise --worker-memory on every node, or rewrite it with smaller row groups",
                    self.memory_bytes >> 20
                );
                self.blame("memory", why)
            }
            Ok(Death::Crash(status)) => {
                tracing::error!(task = self.name, %status, "a worker crashed");
                // A refused allocation aborts, as a stack overflow does.
                let why = format!(
                    "its decoder crashed, or asked for far more than the {} MiB of a worker; replace the file if it is damaged, or else raise --worker-memory on every node",
                    self.memory_bytes >> 20
                );
                self.blame("crash", why)
            }
            Ok(Death::Interrupted(status)) => {
                count_failure("interrupted");
                StoreError::unavailable(format!("a worker process was ended ({status})")).into()
            }
            Err(error) => broken(error),
        }
    }

    /// Records the verdict on the object that the task was decoding.
    fn blame(&mut self, cause: &'static str, why: String) -> Error {
        count_failure(cause);
        let path = std::mem::take(&mut self.used);
        let Some(&id) = self.read.get(&path) else {
            return broken(format!("the task '{}' ended before its first read", self.name));
        };
        let bucket = &self.files.table.bucket;
        tracing::error!(task = self.name, bucket, key = path, why, "a file ended a worker");
        if let Some(verdicts) = verdicts::installed() {
            // The record outlasts a query that is cancelled meanwhile.
            let recorded = self.files.handle.spawn(verdicts.record(id, why.clone()));
            self.files.cancel.wait(&self.files.handle, recorded);
        }
        Error::Undecodable { path, why }
    }

    /// Lets an abandoned task end. Fails if that takes too long.
    fn drain(&self, link: &mut Link) -> io::Result<()> {
        let began = Instant::now();
        let is_late = || began.elapsed() >= DRAIN_TIME;
        let mut is_asked = self.is_asked;
        while !is_late() {
            if is_asked {
                link.send(kind::CANCELLED, &[], &[], &is_late)?;
            }
            match link.receive(self.memory_bytes / MESSAGES_PER_LIMIT, &is_late)? {
                Frame { kind: kind::DONE, .. } => return Ok(()),
                Frame { kind: kind::PANICKED, .. } => break,
                Frame { kind: kind::COUNTERS, head, .. } => {
                    counters::add(serde_json::from_slice(&head)?);
                    is_asked = false;
                }
                Frame { kind, .. } => is_asked = expects_reply(kind),
            }
        }
        Err(ErrorKind::TimedOut.into())
    }
}

impl Drop for Session {
    fn drop(&mut self) {
        if let Some(mut peer @ Peer::Process(..)) = self.peer.take()
            && self.drain(peer.link()).is_ok()
        {
            peer.put_back();
        }
    }
}

const DAMAGED: &str =
    "its decoder crashed, so it is probably damaged; replace it, or remove it from the table";

fn expects_reply(kind: u8) -> bool {
    matches!(kind, kind::READ | kind::HEAD | kind::ASK)
}

fn count_failure(cause: &'static str) {
    metrics::counter!("lakeport_worker_failures_total", "cause" => cause).increment(1);
}
