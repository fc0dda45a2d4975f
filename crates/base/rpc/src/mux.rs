//! Many concurrent calls on one TLS connection: what its two ends share. Format: `docs/internals/formats/multiplexed-calls.md`.
//!
//! Messages that are ready together share one write. Large ones are sent in chunks, so that a heartbeat overtakes them.

use crate::client::limits::QUICK_PINGS;
use crate::frame::{FRAME_BYTES_MAX, Frame};
use bytes::{Buf, BufMut};
use parking_lot::Mutex;
use std::collections::{BTreeMap, VecDeque};
use std::future::poll_fn;
use std::io;
use std::pin::pin;
use std::task::{Poll, ready};
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::sync::Notify;
use tokio::time::{Instant, sleep_until};

/// Open calls on one connection. Further callers wait.
pub(crate) const CALLS_MAX: usize = 4_096;
/// The largest frame, and the names in front of a request.
pub(crate) const MESSAGE_BYTES_MAX: usize = FRAME_BYTES_MAX + 1024;
/// Takes 130 ms at 1 Mbit/s, so even a slow link shows progress several times a second.
const CHUNK_BYTES: usize = 16 * 1024;
/// A write takes about this much of small messages, and as much again of large ones. So neither kind starves.
const BATCH_BYTES: usize = 64 * 1024;
/// Large messages that take turns. It bounds the receiver's memory for incomplete ones.
const INTERLEAVED_MAX: usize = 8;
const HEADER_BYTES: usize = 13;

/// The kinds of chunks.
pub(crate) mod kind {
    /// Any chunk of a message but its last, which has the message's kind.
    pub(super) const PART: u8 = 0;
    pub(crate) const REQUEST: u8 = 1;
    pub(crate) const RESPONSE: u8 = 2;
    /// Nothing was done. The head is the reason.
    pub(crate) const REFUSED: u8 = 3;
    /// The outcome is unknown. The head is the reason.
    pub(crate) const FAILED: u8 = 4;
    pub(crate) const CANCEL: u8 = 5;
    pub(super) const PING: u8 = 6;
    pub(super) const PONG: u8 = 7;
    pub(crate) const GO_AWAY: u8 = 8;
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Message {
    pub(crate) kind: u8,
    pub(crate) id: u64,
    pub(crate) frame: Frame,
}

impl Message {
    /// Moves the next chunk to `out`, and returns whether it was the last.
    #[expect(clippy::cast_possible_truncation, reason = "at most CHUNK_BYTES")]
    fn put_chunk(&mut self, out: &mut Vec<u8>) -> bool {
        let head_len = self.frame.head.len().min(CHUNK_BYTES);
        let body_len = self.frame.body.len().min(CHUNK_BYTES - head_len);
        let is_last = head_len + body_len == self.frame.len();
        out.reserve(HEADER_BYTES + head_len + body_len);
        out.put_u8(if is_last { self.kind } else { kind::PART });
        out.put_u64(self.id);
        out.put_u16(head_len as u16);
        out.put_u16(body_len as u16);
        for (part, len) in [(&mut self.frame.head, head_len), (&mut self.frame.body, body_len)] {
            out.put_slice(&part[..len]);
            part.advance(len);
        }
        is_last
    }
}

/// What waits to be written: at most one message for each open call.
#[derive(Default)]
pub(crate) struct Outbox {
    /// Encoded chunks without content. They go first, so a cancellation precedes the message that takes its place.
    signals: Vec<u8>,
    owes_pong: bool,
    small: BTreeMap<u64, Message>,
    large: BTreeMap<u64, Message>,
    /// Large messages of which the peer may have some chunks.
    started: VecDeque<Message>,
}

impl Outbox {
    pub(crate) fn push(&mut self, message: Message) {
        let is_small = message.frame.len() <= CHUNK_BYTES;
        let queue = if is_small { &mut self.small } else { &mut self.large };
        queue.insert(message.id, message);
    }

    pub(crate) fn signal(&mut self, kind: u8, id: u64) {
        Message { kind, id, frame: Frame::default() }.put_chunk(&mut self.signals);
    }

    /// Removes a call's message. If this returns true, the peer will never have all of it.
    pub(crate) fn withdraw(&mut self, id: u64) -> bool {
        if let Some(at) = self.started.iter().position(|message| message.id == id) {
            self.started.remove(at);
            self.signal(kind::CANCEL, id);
            return true;
        }
        self.small.remove(&id).is_some() || self.large.remove(&id).is_some()
    }

    pub(crate) fn n_messages(&self) -> usize {
        self.small.len() + self.large.len() + self.started.len()
    }

    fn next_batch(&mut self) -> Vec<u8> {
        if std::mem::take(&mut self.owes_pong) {
            self.signal(kind::PONG, 0);
        }
        let mut out = std::mem::take(&mut self.signals);
        while out.len() < BATCH_BYTES
            && let Some((_, mut message)) = self.small.pop_first()
        {
            message.put_chunk(&mut out);
        }
        let end = out.len() + BATCH_BYTES;
        while out.len() < end {
            if self.started.len() < INTERLEAVED_MAX {
                self.started.extend(self.large.pop_first().map(|(_, message)| message));
            }
            let Some(mut message) = self.started.pop_front() else { break };
            if !message.put_chunk(&mut out) {
                self.started.push_back(message);
            }
        }
        out
    }
}

/// The heads and bodies of incomplete messages.
#[derive(Default)]
struct Inbox(BTreeMap<u64, [Vec<u8>; 2]>);

impl Inbox {
    /// Reads one chunk, and returns the message that it completes. Not cancel safe.
    async fn read(&mut self, stream: &mut (impl AsyncRead + Unpin)) -> io::Result<Option<Message>> {
        let mut header = [0; HEADER_BYTES];
        stream.read_exact(&mut header).await?;
        let mut header = &header[..];
        let kind = header.get_u8();
        let id = header.get_u64();
        let mut parts = self.0.remove(&id).unwrap_or_default();
        for part in &mut parts {
            let start = part.len();
            part.resize(start + usize::from(header.get_u16()), 0);
            stream.read_exact(&mut part[start..]).await?;
        }
        let [head, body] = parts;
        if head.len() + body.len() > MESSAGE_BYTES_MAX {
            return Err(io::Error::other("a frame exceeds the size limit"));
        }
        if kind != kind::PART {
            let frame = Frame { head: head.into(), body: body.into() };
            return Ok(Some(Message { kind, id, frame }));
        }
        if self.0.len() >= INTERLEAVED_MAX {
            return Err(io::Error::other("too many incomplete messages"));
        }
        self.0.insert(id, [head, body]);
        Ok(None)
    }
}

#[derive(Clone, Copy)]
pub(crate) enum Role {
    /// With the silence after which it pings while no call is open.
    Client(Duration),
    Server,
}

pub(crate) struct State<C> {
    pub(crate) outbox: Outbox,
    /// The calls without a response, by their ids, which start at 1.
    pub(crate) calls: BTreeMap<u64, C>,
    /// A client starts no more calls, and closes the connection after the last.
    pub(crate) is_closing: bool,
    /// When a chunk last arrived.
    heard: Instant,
    /// When `calls` last ceased to be empty, on a client.
    pub(crate) busy_since: Instant,
    /// When a ping was queued, if nothing has arrived since.
    pinged: Option<Instant>,
}

impl<C> State<C> {
    fn keepalive_due(&self, role: Role) -> Instant {
        match (self.pinged, role) {
            (Some(pinged), _) => pinged + QUICK_PINGS.timeout,
            // Later than the client, so that only one of them pings.
            (None, Role::Server) => self.heard + QUICK_PINGS.when_idle + QUICK_PINGS.every,
            (None, Role::Client(idle)) if self.calls.is_empty() => self.heard + idle,
            (None, Role::Client(idle)) => {
                (self.heard + idle).min(self.heard.max(self.busy_since) + QUICK_PINGS.every)
            }
        }
    }
}

/// One end of a connection. `C` is what it keeps for an open call.
pub(crate) struct Endpoint<C> {
    role: Role,
    pub(crate) state: Mutex<State<C>>,
    changed: Notify,
}

impl<C> Endpoint<C> {
    pub(crate) fn new(role: Role) -> Self {
        let now = Instant::now();
        let state = State {
            outbox: Outbox::default(),
            calls: BTreeMap::new(),
            is_closing: false,
            heard: now,
            busy_since: now,
            pinged: None,
        };
        Self { role, state: Mutex::new(state), changed: Notify::new() }
    }

    /// Changes the state, and wakes the connection's task.
    pub(crate) fn update<T>(&self, change: impl FnOnce(&mut State<C>) -> T) -> T {
        let result = change(&mut self.state.lock());
        self.changed.notify_one();
        result
    }

    /// Drives the connection until it fails or is closed. Reading never waits for writing, so two ends can't deadlock.
    pub(crate) async fn run(
        &self,
        stream: impl AsyncRead + AsyncWrite,
        receive: impl Fn(Message) -> io::Result<()>,
    ) -> io::Result<()> {
        let (reader, writer) = tokio::io::split(stream);
        let transfer = async {
            tokio::select! {
                ended = self.read(reader, receive) => ended,
                ended = self.write(writer) => ended,
            }
        };
        tokio::select! {
            biased;
            ended = transfer => ended,
            ended = self.supervise() => ended,
        }
    }

    async fn read(
        &self,
        mut stream: impl AsyncRead + Unpin,
        receive: impl Fn(Message) -> io::Result<()>,
    ) -> io::Result<()> {
        let mut inbox = Inbox::default();
        loop {
            let message = inbox.read(&mut stream).await?;
            {
                let mut state = self.state.lock();
                state.heard = Instant::now();
                state.pinged = None;
            }
            let Some(message) = message else { continue };
            match message.kind {
                kind::PING => self.update(|state| state.outbox.owes_pong = true),
                kind::PONG => {}
                _ => receive(message)?,
            }
        }
    }

    async fn write(&self, mut stream: impl AsyncWrite + Unpin) -> io::Result<()> {
        loop {
            let batch = self.state.lock().outbox.next_batch();
            if batch.is_empty() {
                self.changed.notified().await;
                // Tasks that are ready add their messages first.
                tokio::task::yield_now().await;
            } else {
                stream.write_all(&batch).await?;
                stream.flush().await?;
            }
        }
    }

    /// Sends pings, and ends a connection that is dead or drained. It is polled after all other work of the task, and
    /// moves its timer each time, so that a connection in regular use causes no wake-ups of its own.
    async fn supervise(&self) -> io::Result<()> {
        let mut timer = pin!(sleep_until(Instant::now()));
        poll_fn(|cx| {
            loop {
                let (due, has_pinged) = {
                    let state = self.state.lock();
                    if state.is_closing && state.calls.is_empty() {
                        return Poll::Ready(Ok(()));
                    }
                    (state.keepalive_due(self.role), state.pinged.is_some())
                };
                if timer.deadline() != due {
                    // After a `reset` to a later time, the runtime would still wake at the earlier one.
                    timer.set(sleep_until(due));
                }
                ready!(timer.as_mut().poll(cx));
                if has_pinged {
                    return Poll::Ready(Err(io::Error::other("a keepalive ping timed out")));
                }
                self.update(|state| {
                    state.pinged = Some(Instant::now());
                    state.outbox.signal(kind::PING, 0);
                });
            }
        })
        .await
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const VERSION_1: &[u8] = include_bytes!("../tests/data/v1/calls.bin");

    fn message(id: u64, head: usize, body: usize) -> Message {
        let bytes = |len| (0..=250u8).cycle().take(len).collect();
        Message { kind: kind::REQUEST, id, frame: Frame { head: bytes(head), body: bytes(body) } }
    }

    async fn decode(inbox: &mut Inbox, mut bytes: &[u8]) -> io::Result<Vec<Message>> {
        let mut messages = Vec::new();
        while !bytes.is_empty() {
            messages.extend(inbox.read(&mut bytes).await?);
        }
        Ok(messages)
    }

    #[tokio::test]
    async fn version_1_is_stable() {
        let mut outbox = Outbox::default();
        outbox.push(message(2, 3, 2));
        outbox.signal(kind::CANCEL, 1);
        assert_eq!(outbox.next_batch(), VERSION_1);
        let cancel = Message { kind: kind::CANCEL, ..message(1, 0, 0) };
        let decoded = decode(&mut Inbox::default(), VERSION_1).await.unwrap();
        assert_eq!(decoded, [cancel, message(2, 3, 2)]);
        for len in HEADER_BYTES + 1..VERSION_1.len() {
            assert!(decode(&mut Inbox::default(), &VERSION_1[..len]).await.is_err(), "{len}");
        }
    }

    #[tokio::test]
    async fn a_heartbeat_overtakes_large_messages_which_arrive_whole_or_not_at_all() {
        let mut outbox = Outbox::default();
        let mut inbox = Inbox::default();
        let mut large = Vec::new();
        let append = |id| message(id, CHUNK_BYTES + 1, 10 * CHUNK_BYTES);
        (1..=20).for_each(|id| outbox.push(append(id)));
        for id in 100.. {
            if id == 105 {
                assert!(outbox.withdraw(1) && outbox.withdraw(20) && !outbox.withdraw(104));
            }
            outbox.push(message(id, 60, 0));
            let batch = outbox.next_batch();
            assert!(batch.len() < 2 * BATCH_BYTES);
            let mut arrived = decode(&mut inbox, &batch).await.unwrap();
            arrived.retain(|message| message.kind != kind::CANCEL);
            assert_eq!(arrived.remove(0), message(id, 60, 0));
            large.extend(arrived);
            if outbox.n_messages() == 0 {
                break;
            }
        }
        large.sort_by_key(|message| message.id);
        assert!(large.into_iter().eq((2..20).map(append)));
        assert!(inbox.0.is_empty());
    }

    #[tokio::test]
    async fn incomplete_messages_are_bounded() {
        let mut many = Vec::new();
        let mut long = Vec::new();
        for id in (1..).take(INTERLEAVED_MAX + 1) {
            message(id, 0, CHUNK_BYTES + 1).put_chunk(&mut many);
        }
        let mut oversized = message(1, 1, MESSAGE_BYTES_MAX);
        while !oversized.put_chunk(&mut long) {}
        for (bytes, reason) in [(many, "too many"), (long, "size limit")] {
            let error = decode(&mut Inbox::default(), &bytes).await.unwrap_err();
            assert!(error.to_string().contains(reason), "{error}");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn pings_keep_a_connection_open_until_the_peer_is_silent() {
        for has_call in [false, true] {
            let (near, far) = tokio::io::duplex(1024);
            let client = Endpoint::<()>::new(Role::Client(QUICK_PINGS.when_idle));
            let server = Endpoint::<()>::new(Role::Server);
            client.state.lock().calls.extend(has_call.then_some((1, ())));
            let mut calling = pin!(client.run(near, |_| Ok(())));
            let mut serving = pin!(server.run(far, |_| Ok(())));
            let either = futures::future::select(&mut calling, &mut serving);
            assert!(tokio::time::timeout(Duration::from_secs(60), either).await.is_err());
            let silent = Instant::now();
            calling.await.unwrap_err();
            let pause = if has_call { QUICK_PINGS.every } else { QUICK_PINGS.when_idle };
            assert!(silent.elapsed() <= pause + QUICK_PINGS.timeout + Duration::from_millis(10));
        }
    }
}
