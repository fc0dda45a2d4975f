//! The framed connections to one peer, and the credit of its writes.

use super::connection::{NOT_A_NODE, dial, handshake, in_time};
use super::lane::Lane;
use super::limits::BULK_PINGS;
use super::link::{Link, NoConnection};
use super::peers::{NO_ADDRESS, Peers, name_of};
use super::pulse::Pulse;
use super::streams::FramedConnection;
use super::unbuffered::UnbufferedTls;
use crate::flow::Direction;
use crate::framed::WRITE_BYTES;
use crate::streams::{DRIVE_CREDIT_BYTES, PEER_CREDIT_BYTES};
use crate::tls::{Protocol, Tls};
use futures::future::BoxFuture;
use lakeport_types::{DriveId, NodeId};
use parking_lot::Mutex;
use std::collections::HashMap;
use std::io;
use std::sync::Arc;
use tokio::runtime::Handle;
use tokio::sync::Semaphore;
use tokio::time::Instant;

/// Connections for reads, and as many for writes. Each is encrypted by one core.
const CONNECTIONS: usize = 4;

pub(super) struct ShardLinks {
    node: NodeId,
    /// Reads have their own connections, so that their requests never wait behind the cells of writes.
    reads: Link<Arc<FramedConnection>>,
    writes: Link<Arc<FramedConnection>>,
    peer_credit: Arc<Semaphore>,
    drive_credit: Mutex<HashMap<DriveId, Arc<Semaphore>>>,
}

impl ShardLinks {
    pub(super) fn new(node: NodeId, runtime: &Handle) -> Self {
        let link = || Link::new(CONNECTIONS, runtime.clone(), node, Lane::Bulk);
        Self {
            node,
            reads: link(),
            writes: link(),
            peer_credit: Arc::new(Semaphore::new(PEER_CREDIT_BYTES)),
            drive_credit: Mutex::default(),
        }
    }

    /// Returns the credit of a drive, and that of the peer.
    pub(super) fn credit(&self, drive: DriveId) -> [Arc<Semaphore>; 2] {
        let new = || Arc::new(Semaphore::new(DRIVE_CREDIT_BYTES as usize));
        let of_drive = Arc::clone(self.drive_credit.lock().entry(drive).or_insert_with(new));
        [of_drive, Arc::clone(&self.peer_credit)]
    }

    pub(super) fn discard_connections(&self) {
        self.reads.discard_connections();
        self.writes.discard_connections();
    }

    /// Waits for a connection, as [`Link::connection`] does.
    pub(super) async fn connect(
        &self,
        peers: &Peers,
        direction: Direction,
        key: Option<u64>,
        deadline: Instant,
    ) -> Result<Arc<FramedConnection>, NoConnection> {
        let address = peers.address(self.node).ok_or_else(|| NoConnection::because(NO_ADDRESS))?;
        let pulse = peers.pulse(self.node);
        let opener = Opener {
            node: self.node,
            address,
            direction,
            tls: Arc::clone(&peers.tls),
            pulse: Arc::clone(&pulse),
        };
        let link = match direction {
            Direction::Read => &self.reads,
            Direction::Write => &self.writes,
        };
        // The large future of a handshake is made only if it is needed.
        link.connection(key, &pulse, deadline, async move { opener.open().await }).await
    }
}

struct Opener {
    node: NodeId,
    address: String,
    direction: Direction,
    tls: Arc<Tls>,
    pulse: Arc<Pulse>,
}

impl Opener {
    /// Each direction takes the interface of rustls that copies its shards less often.
    fn open(self) -> BoxFuture<'static, io::Result<Arc<FramedConnection>>> {
        Box::pin(in_time(async move {
            let Self { node, address, direction, tls, pulse } = self;
            let protocol = match direction {
                Direction::Read => Protocol::Reads,
                Direction::Write => Protocol::Writes,
            };
            let client = tls.client(node, protocol);
            let (name, config) = client.ok_or_else(|| io::Error::other(NOT_A_NODE))?;
            pulse.ask();
            let socket = dial(&address, Arc::clone(&pulse), BULK_PINGS).await?;
            match direction {
                Direction::Read => {
                    let socket = Box::pin(UnbufferedTls::connect(socket, name, config)).await?;
                    FramedConnection::start(Box::new(socket), name_of(node), pulse).await
                }
                Direction::Write => {
                    let mut socket = Box::pin(handshake(socket, name, config)).await?;
                    socket.get_mut().1.set_buffer_limit(Some(WRITE_BYTES));
                    FramedConnection::start(Box::new(socket), name_of(node), pulse).await
                }
            }
        }))
    }
}
