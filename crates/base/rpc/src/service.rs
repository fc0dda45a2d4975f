use crate::error::Refusal;
use crate::frame::{AlignedFrame, Frame, FrameCodec};
use crate::server::Inflow;
use async_trait::async_trait;
use lakeport_types::NodeId;
use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;
use tonic::codec::Streaming;

/// Who calls, as the connection proved it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Caller {
    /// A node of this cluster.
    Node(NodeId),
    /// Somebody who knows the join secret.
    Joining,
}

impl Caller {
    /// The calling node, if it is a member of the cluster.
    pub fn member(self) -> Result<NodeId, Refusal> {
        match self {
            Self::Node(node) => Ok(node),
            Self::Joining => Err(Refusal::NotAllowed("only cluster members may call this")),
        }
    }
}

/// A service with streams or a binary encoding of its own. Others use a [`Router`](crate::Router).
///
/// A call whose caller has gone away, or whose time is over, is dropped at its next await.
#[async_trait]
pub trait Service: Send + Sync + 'static {
    /// Whether the join secret is enough to call it. Otherwise the listener admits only members.
    fn admits_joining(&self) -> bool {
        false
    }

    /// Answers a call. `allowed` is what is left of the caller's time.
    async fn call(
        &self,
        caller: Caller,
        method: &str,
        request: Frame,
        allowed: Duration,
    ) -> Result<Frame, Refusal>;

    /// Takes a stream and answers once. A stream that breaks off ends in an error, never quietly. By
    /// default there is none.
    async fn take(
        &self,
        _caller: Caller,
        method: &str,
        _frames: Frames,
        _allowed: Duration,
    ) -> Result<Frame, Refusal> {
        Err(Refusal::NotUnderstood(format!("unknown stream method {method}")))
    }
}

/// Frames that arrive one after the other. As long as nobody takes them, the sender waits.
pub struct Frames(Source);

enum Source {
    Wire(Box<Streaming<Frame>>),
    Framed(Inflow),
    Here(futures::stream::BoxStream<'static, Frame>),
}

impl Frames {
    pub(crate) fn of_wire(stream: Streaming<Frame>) -> Self {
        Self(Source::Wire(Box::new(stream)))
    }

    pub(crate) fn of_framed(inflow: Inflow) -> Self {
        Self(Source::Framed(inflow))
    }

    /// Frames of this process, for tests of services.
    pub fn here(frames: impl futures::Stream<Item = Frame> + Send + 'static) -> Self {
        Self(Source::Here(Box::pin(frames)))
    }

    /// The next frame; `None` when the sender has ended the stream. Fails if the stream broke off.
    pub async fn next(&mut self) -> Result<Option<Frame>, String> {
        match &mut self.0 {
            Source::Wire(stream) => {
                let next = stream.message().await;
                next.map_err(|status| status.message().to_owned())
            }
            Source::Framed(inflow) => Ok(inflow.next().await?.map(Frame::from)),
            Source::Here(stream) => Ok(futures::StreamExt::next(stream).await),
        }
    }

    /// Returns the next frame with its body in a buffer for drives. A framed connection needs no copy for that.
    pub async fn next_aligned(&mut self) -> Result<Option<AlignedFrame>, String> {
        if let Source::Framed(inflow) = &mut self.0 {
            return inflow.next().await;
        }
        Ok(self.next().await?.map(AlignedFrame::from))
    }
}

/// The services of a node, by name. Some are there before the node has joined anything, so they can
/// be added while others are called.
#[derive(Clone, Default)]
pub struct Services {
    by_name: Arc<parking_lot::RwLock<HashMap<&'static str, Arc<dyn Service>>>>,
}

impl Services {
    /// Adds a service, or puts another in its place.
    pub fn add(&self, name: &'static str, service: Arc<dyn Service>) {
        self.by_name.write().insert(name, service);
    }

    pub(crate) fn get(&self, name: &str) -> Option<Arc<dyn Service>> {
        self.by_name.read().get(name).cloned()
    }
}

/// Paths of calls and of streams: `/call/SERVICE/METHOD`, `/take/SERVICE/METHOD`.
pub(crate) const CALL: &str = "call";
pub(crate) const TAKE: &str = "take";
/// Milliseconds that the caller still allows.
pub(crate) const ALLOWED: &str = "lakeport-allowed-ms";

pub(crate) type GrpcServer = tonic::server::Grpc<FrameCodec>;

/// Both ends agree on these, so that neither sends what the other refuses.
pub(crate) fn message_bytes_max() -> usize {
    crate::frame::FRAME_BYTES_MAX + 1024
}
