use futures::Stream;
use lakeport_rpc::{Error, Frame, Lane, Peers};
use lakeport_types::NodeId;
use std::collections::BTreeMap;
use std::future::Future;
use std::time::Duration;

/// Calls to the services of other nodes: [`Peers`], or the network of a simulation.
pub trait Calls: Send + Sync + 'static {
    /// Calls a method of a service; as [`Peers::call`].
    fn call(
        &self,
        to: NodeId,
        lane: Lane,
        service: &str,
        method: &str,
        request: Frame,
        allowed: Duration,
    ) -> impl Future<Output = Result<Frame, Error>> + Send;

    /// Sends frames to a method of a service; as [`Peers::send`].
    fn send(
        &self,
        to: NodeId,
        lane: Lane,
        service: &str,
        method: &str,
        frames: impl Stream<Item = Frame> + Send + 'static,
        allowed: Duration,
    ) -> impl Future<Output = Result<Frame, Error>> + Send;

    /// Whether nobody should wait for a node; as [`Peers::is_away`].
    fn is_away(&self, node: NodeId) -> impl Future<Output = bool> + Send;

    /// Returns when the process of a node has certainly ended; as [`Peers::until_gone`].
    fn until_gone(&self, node: NodeId) -> impl Future<Output = ()> + Send;

    /// Takes the address of a node of which nothing was known.
    fn learn(&self, node: NodeId, address: &str);

    fn set_addresses(&self, addresses: BTreeMap<NodeId, String>);
}

impl Calls for Peers {
    fn call(
        &self,
        to: NodeId,
        lane: Lane,
        service: &str,
        method: &str,
        request: Frame,
        allowed: Duration,
    ) -> impl Future<Output = Result<Frame, Error>> + Send {
        Self::call(self, to, lane, service, method, request, allowed)
    }

    fn send(
        &self,
        to: NodeId,
        lane: Lane,
        service: &str,
        method: &str,
        frames: impl Stream<Item = Frame> + Send + 'static,
        allowed: Duration,
    ) -> impl Future<Output = Result<Frame, Error>> + Send {
        Self::send(self, to, lane, service, method, frames, allowed)
    }

    fn is_away(&self, node: NodeId) -> impl Future<Output = bool> + Send {
        Self::is_away(self, node)
    }

    fn until_gone(&self, node: NodeId) -> impl Future<Output = ()> + Send {
        Self::until_gone(self, node)
    }

    fn learn(&self, node: NodeId, address: &str) {
        Self::learn(self, node, address);
    }

    fn set_addresses(&self, addresses: BTreeMap<NodeId, String>) {
        Self::set_addresses(self, addresses);
    }
}
