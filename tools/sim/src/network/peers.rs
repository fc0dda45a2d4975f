use super::wire::{Datagram, Message};
use crate::machine::Machine;
use crate::mutant::Mutant;
use crate::plan::{PORT, host_name};
use crate::world::World;
use bytes::Bytes;
use futures::{Stream, StreamExt};
use lakeport_cluster::{Calls, PeerService};
use lakeport_env::Backoff;
use lakeport_rpc::{Caller, Error, Frame, Frames, Lane, Refusal, Service};
use lakeport_types::NodeId;
use parking_lot::Mutex;
use rand::RngExt;
use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;
use tokio::sync::oneshot;
use tokio::time::{Instant, timeout, timeout_at};
use turmoil::net::UdpSocket;

/// The largest datagram: a snapshot of all that a run writes is far smaller.
const DATAGRAM_BYTES_MAX: usize = 8 * 1024 * 1024;

/// A connection sends again what was lost: each time after twice as long.
const RESENDS: Backoff = Backoff::doubling(Duration::from_millis(200), Duration::MAX);

/// A connection that carries a snapshot and brings nothing for so long is given up.
const STREAM_TIMEOUT: Duration = Duration::from_secs(5);

/// How often a node looks whether the process of another one has ended.
const LOOK_EVERY: Duration = Duration::from_millis(50);

/// How long the mutant [`Mutant::OldReadIndex`] keeps an answer.
const OLD_ANSWERS_FOR: Duration = Duration::from_secs(2);

/// The other nodes, as one process reaches them.
pub(crate) struct SimulatedPeers {
    machine: Arc<Machine>,
    world: Arc<World>,
    socket: UdpSocket,
    next_call: AtomicU64,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    waiting: BTreeMap<u64, oneshot::Sender<Message>>,
    /// Who was there when it was last asked for something.
    connected: BTreeSet<NodeId>,
    /// For a mutant: answers by node and question.
    kept: BTreeMap<(NodeId, Bytes), (Instant, Frame)>,
}

impl SimulatedPeers {
    /// Listens on this machine.
    pub(crate) async fn listen(machine: Arc<Machine>, world: Arc<World>) -> io::Result<Arc<Self>> {
        let socket = UdpSocket::bind(("0.0.0.0", PORT)).await?;
        machine.state().refuses = false;
        Ok(Arc::new(Self {
            machine,
            world,
            socket,
            next_call: AtomicU64::new(1),
            state: Mutex::default(),
        }))
    }

    /// Takes what arrives, for as long as the process lives.
    pub(crate) async fn serve(self: Arc<Self>, service: PeerService) {
        let mut buffer = vec![0; DATAGRAM_BYTES_MAX];
        while let Ok((len, from)) = self.socket.recv_from(&mut buffer).await {
            let datagram = Datagram::decode(Bytes::copy_from_slice(&buffer[..len]));
            let from = turmoil::reverse_lookup(from.ip());
            let from = from.and_then(|name| name.strip_prefix("node-")?.parse().ok());
            let from = NodeId(from.expect("only nodes send datagrams"));
            let call = datagram.call;
            match datagram.message {
                Message::Hello => self.send_to(from, call, Message::Welcome).await,
                Message::Call { method, allowed_ms, is_stream, frames } => {
                    let peers = self.clone();
                    let service = service.clone();
                    let allowed = Duration::from_millis(allowed_ms);
                    tokio::spawn(async move {
                        let answer = answer(&service, from, &method, is_stream, frames, allowed);
                        // A call whose time is over is dropped at its next await.
                        if let Ok(answer) = timeout(allowed, answer).await {
                            peers.send_to(from, call, answer).await;
                        }
                    });
                }
                answer => {
                    let waiting = self.state.lock().waiting.remove(&call);
                    // Whoever asked may have gone.
                    let _ = waiting.map(|waiting| waiting.send(answer));
                }
            }
        }
    }

    async fn send_to(&self, to: NodeId, call: u64, message: Message) {
        let bytes = Datagram { call, message }.encode();
        assert!(bytes.len() <= DATAGRAM_BYTES_MAX, "a datagram is too large");
        let mut resends = RESENDS.start();
        while self.is_lost() {
            resends.wait().await;
        }
        let hash = blake3::hash(&bytes).to_hex();
        let me = self.machine.node;
        self.world.note(format_args!("{me} sends to {to} {}", &hash[..16]));
        // An error says that there is no such host, and all nodes have one.
        let _ = self.socket.send_to(&bytes, (host_name(to), PORT)).await;
    }

    fn is_lost(&self) -> bool {
        let mut state = self.machine.state();
        let lost = state.lost_per_mille;
        state.random.random_ratio(lost, 1000)
    }

    /// Sends a message and waits for what comes back; `None` when nothing does.
    async fn exchange(&self, to: NodeId, message: Message, deadline: Instant) -> Option<Message> {
        let call = self.next_call.fetch_add(1, Ordering::Relaxed);
        let (arrived, answer) = oneshot::channel();
        self.state.lock().waiting.insert(call, arrived);
        self.send_to(to, call, message).await;
        let answer = timeout_at(deadline, answer).await;
        let mut state = self.state.lock();
        state.waiting.remove(&call);
        match answer {
            Ok(Ok(answer)) => {
                state.connected.insert(to);
                Some(answer)
            }
            _ => {
                state.connected.remove(&to);
                None
            }
        }
    }

    async fn ask(
        &self,
        to: NodeId,
        method: &str,
        frames: Vec<Frame>,
        is_stream: bool,
        allowed: Duration,
    ) -> Result<Frame, Error> {
        let deadline = Instant::now() + allowed;
        let peer = host_name(to);
        let is_connected = self.state.lock().connected.contains(&to);
        if !is_connected && self.exchange(to, Message::Hello, deadline).await.is_none() {
            let reason = "no connection in time".into();
            return Err(Error::Unreachable { peer, reason });
        }
        let left = deadline.saturating_duration_since(Instant::now());
        let call = Message::Call {
            method: method.to_owned(),
            allowed_ms: u64::try_from(left.as_millis()).unwrap_or(u64::MAX),
            is_stream,
            frames,
        };
        match self.exchange(to, call, deadline).await {
            Some(Message::Answer(frame)) => Ok(frame),
            Some(Message::Refused(reason)) => Err(Error::Refused { peer, reason }),
            _ => {
                let reason = "no answer in time".into();
                Err(Error::Lost { peer, reason })
            }
        }
    }

    /// For the mutant: a question without a body is answered as it was a moment ago.
    fn kept_answer(&self, to: NodeId, method: &str, request: &Frame) -> Option<Frame> {
        let is_on = self.world.mutant == Some(Mutant::OldReadIndex);
        if !is_on || method != "ask" || !request.body.is_empty() {
            return None;
        }
        let state = self.state.lock();
        let (at, answer) = state.kept.get(&(to, request.head.clone()))?;
        (at.elapsed() < OLD_ANSWERS_FOR).then(|| answer.clone())
    }
}

async fn answer(
    service: &PeerService,
    from: NodeId,
    method: &str,
    is_stream: bool,
    frames: Vec<Frame>,
    allowed: Duration,
) -> Message {
    let caller = Caller::Node(from);
    let answer = if is_stream {
        let frames = Frames::here(futures::stream::iter(frames));
        service.take(caller, method, frames, allowed).await
    } else {
        let request = frames.into_iter().next().unwrap_or_default();
        service.call(caller, method, request, allowed).await
    };
    match answer {
        Ok(frame) => Message::Answer(frame),
        Err(
            refusal @ (Refusal::NotAllowed(_) | Refusal::NotUnderstood(_) | Refusal::NotNow(_)),
        ) => Message::Refused(refusal.to_string()),
    }
}

impl Calls for SimulatedPeers {
    async fn call(
        &self,
        to: NodeId,
        _: Lane,
        _: &str,
        method: &str,
        request: Frame,
        allowed: Duration,
    ) -> Result<Frame, Error> {
        if let Some(answer) = self.kept_answer(to, method, &request) {
            return Ok(answer);
        }
        let question = request.head.clone();
        let answer = self.ask(to, method, vec![request], false, allowed).await;
        if let (Some(Mutant::OldReadIndex), Ok(answer)) = (self.world.mutant, &answer) {
            let kept = (Instant::now(), answer.clone());
            self.state.lock().kept.insert((to, question), kept);
        }
        answer
    }

    async fn send(
        &self,
        to: NodeId,
        _: Lane,
        _: &str,
        method: &str,
        frames: impl Stream<Item = Frame> + Send + 'static,
        allowed: Duration,
    ) -> Result<Frame, Error> {
        let frames = frames.collect().await;
        let allowed = allowed.min(STREAM_TIMEOUT);
        self.ask(to, method, frames, true, allowed).await
    }

    async fn is_away(&self, node: NodeId) -> bool {
        self.world.machines[&node].state().refuses
    }

    /// Also through a line that is cut: nodes are told more than they would be, and have to get on with it.
    async fn until_gone(&self, node: NodeId) {
        while !self.is_away(node).await {
            tokio::time::sleep(LOOK_EVERY).await;
        }
    }

    fn learn(&self, _: NodeId, _: &str) {}

    fn set_addresses(&self, _: BTreeMap<NodeId, String>) {}
}
