//! Calls between the nodes of a cluster.
//!
//! A node has one cluster listener ([`Server`]) and one set of connections to the others ([`Peers`]).
//! Both ends prove who they are by certificates of the cluster's own authority, which name cluster
//! and node; who knows only the join secret gets as far as the service that takes in new nodes. What
//! travels are [`Frame`]s; what they mean is for the crates above, which declare [`Method`]s or implement a
//! [`Service`]. The time a caller allows travels with the call. Raft and small calls are multiplexed (`mux`). Shard
//! reads and writes use framed connections (`streams`), and are flow-controlled ([`Peers::fetch`], [`Outflow`]).
//! Snapshots, joining and the other calls of [`Lane::Bulk`] use gRPC (tonic).
//!
//! **Invariants:** an error says whether the peer can have acted on the call. No call without a
//! deadline. A caller is a node only by a certificate of this cluster, checked against its membership
//! on every call. Knows no message.

mod client;
mod error;
mod flow;
mod frame;
mod framed;
mod method;
mod mux;
mod server;
mod service;
mod streams;
mod tls;

pub use client::{Destination, Expected, Fetch, Lane, Outflow, Peers};
pub use error::{Error, Refusal};
pub use flow::{QueueDelay, Stopwatch};
pub use frame::{AlignedFrame, FRAME_BYTES_MAX, Frame};
pub use method::{Method, Payload, Router};
pub use server::{Admit, Server, ServerSettings};
pub use service::{Caller, Frames, Service, Services};
pub use tls::{Authority, JoinSecret, JoinSecretError, Tls, TlsError};
