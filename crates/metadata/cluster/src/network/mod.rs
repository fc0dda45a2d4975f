//! How groups reach their peers.
//!
//! openraft asks a factory for a client per peer; ours hands every call to a [`PeerTransport`],
//! which carries the messages of all groups of a node, and what nodes without a copy of a group ask of
//! those with one. [`RpcTransport`] does so over the cluster's own calls, and [`PeerService`] answers
//! them; a node without peers has [`NoPeers`].

mod calls;
mod raft_client;
mod replies;
mod rpc_transport;
mod service;
mod snapshot_parts;
mod transport;

pub use calls::Calls;
pub(crate) use raft_client::GroupNetwork;
pub use rpc_transport::RpcTransport;
pub use service::PeerService;
pub use transport::{NoPeers, Peer, PeerError, PeerTransport, Question, Reply};
