//! What a stream between two nodes costs beside a plain TCP stream on the same machine.
//!
//! ```text
//! cargo run --release -p lakeport-rpc --example streams -- [GIGABYTES] [ROUNDS]
//! ```
//! Both ends are in this process, so the processor time is that of sender and receiver together. The cipher
//! alone, once to seal and once to open, is a lower bound.

use async_trait::async_trait;
use aws_lc_rs::aead::{AES_128_GCM, Aad, LessSafeKey, Nonce, UnboundKey};
use bytes::Bytes;
use futures::stream;
use lakeport_env::{Clock, SystemClock};
use lakeport_rpc::{
    Authority, Caller, Destination, Fetch, Frame, Frames, Outflow, Peers, Refusal, Server,
    ServerSettings, Service, Services, Tls,
};
use lakeport_types::{ClusterId, DriveId, NodeId};
use std::error::Error;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use uuid::Uuid;

const PIECE: usize = 1 << 20;
/// Of TLS.
const RECORD: usize = 16 * 1024;
const STREAMS: usize = 2;
const TO: NodeId = NodeId(2);

/// Takes frames and counts their bytes. Responds to calls with one piece.
struct Sink(Bytes);

#[async_trait]
impl Service for Sink {
    async fn call(&self, _: Caller, _: &str, _: Frame, _: Duration) -> Result<Frame, Refusal> {
        Ok(Frame { head: Bytes::new(), body: self.0.clone() })
    }

    async fn take(
        &self,
        _: Caller,
        _: &str,
        mut frames: Frames,
        _: Duration,
    ) -> Result<Frame, Refusal> {
        let mut n = 0u64;
        while let Some(frame) = frames.next().await.map_err(Refusal::NotUnderstood)? {
            n += frame.body.len() as u64;
        }
        Ok(Frame::of(n.to_be_bytes().to_vec()))
    }
}

fn node(id: u64, authority: &Authority) -> Result<Arc<Tls>, Box<dyn Error>> {
    let tls = Tls::new();
    let cluster = ClusterId(Uuid::from_u128(1));
    tls.be_node(cluster, NodeId(id), &[authority], SystemClock::new().wall())?;
    Ok(tls)
}

/// Sends streams, as shards are written.
async fn framed_writes(peers: &Arc<Peers>, pieces: usize) -> Result<(), Box<dyn Error>> {
    let frame = Frame { head: Bytes::new(), body: vec![7u8; PIECE].into() };
    let mut sends = Vec::new();
    for key in 0..STREAMS as u64 {
        let drive = DriveId(Uuid::from_u128(key.into()));
        let to = Destination { node: TO, drive, service: "sink", method: "take" };
        let outflow = Outflow::connect(Arc::clone(peers), to, key, Duration::from_secs(60)).await?;
        let frames = stream::iter(vec![frame.clone(); pieces / STREAMS]);
        sends.push(async move { outflow.send(frames, Duration::from_secs(600)).await });
    }
    futures::future::try_join_all(sends).await?;
    Ok(())
}

/// The same bytes over plain connections.
async fn plain(pieces: usize) -> Result<(), Box<dyn Error>> {
    let listener = TcpListener::bind("127.0.0.1:0").await?;
    let address = listener.local_addr()?;
    let mut ends = Vec::new();
    for _ in 0..STREAMS {
        ends.push(tokio::spawn(async move {
            let mut to = TcpStream::connect(address).await?;
            let body = vec![7u8; PIECE];
            for _ in 0..pieces / STREAMS {
                to.write_all(&body).await?;
            }
            to.shutdown().await
        }));
        let (mut from, _) = listener.accept().await?;
        ends.push(tokio::spawn(async move {
            let mut buffer = vec![0u8; PIECE];
            while from.read(&mut buffer).await? > 0 {}
            Ok(())
        }));
    }
    for end in ends {
        end.await??;
    }
    Ok(())
}

/// The same bytes as responses, as shards are read.
async fn reads(peers: &Arc<Peers>, pieces: usize) -> Result<(), Box<dyn Error>> {
    let readers = (0..STREAMS).map(|_| {
        let peers = Arc::clone(peers);
        tokio::spawn(async move {
            for _ in 0..pieces / STREAMS {
                let fetch = Fetch {
                    node: TO,
                    service: "sink",
                    method: "read",
                    request: Frame::default(),
                    expected: None,
                    allowed: Duration::from_secs(60),
                };
                peers.fetch(fetch).await?;
            }
            Ok::<_, lakeport_rpc::Error>(())
        })
    });
    for outcome in futures::future::try_join_all(readers).await? {
        outcome?;
    }
    Ok(())
}

/// The cipher alone.
fn cipher(pieces: usize) -> Result<(), Box<dyn Error>> {
    let key = LessSafeKey::new(UnboundKey::new(&AES_128_GCM, &[3; 16])?);
    let mut record = vec![7u8; RECORD];
    for _ in 0..pieces * (PIECE / RECORD) {
        let nonce = || Nonce::assume_unique_for_key([1; 12]);
        record.truncate(RECORD);
        key.seal_in_place_append_tag(nonce(), Aad::empty(), &mut record)?;
        key.open_in_place(nonce(), Aad::empty(), &mut record)?;
    }
    Ok(())
}

/// Processor time of this process.
fn cpu() -> f64 {
    let stat = std::fs::read_to_string("/proc/self/stat").unwrap_or_default();
    let fields: Vec<&str> = stat.rsplit(')').next().unwrap_or("").split(' ').collect();
    let ticks = |n: usize| fields.get(n).and_then(|f| f.parse::<f64>().ok());
    // User and system time, in hundredths of a second.
    (ticks(12).unwrap_or(0.0) + ticks(13).unwrap_or(0.0)) / 100.0
}

fn report(what: &str, bytes: f64, cpu_before: f64, started: Instant) {
    let gb = bytes / 1e9;
    let seconds = started.elapsed().as_secs_f64();
    let each = (cpu() - cpu_before) / gb;
    println!("{what:<14} {:>6.2} GB/s   cpu {each:>5.2} s/GB", gb / seconds);
}

#[tokio::main]
async fn main() -> Result<(), Box<dyn Error>> {
    rustls::crypto::aws_lc_rs::default_provider()
        .install_default()
        .map_err(|_| "a TLS provider is installed already")?;
    let number = |n| std::env::args().nth(n).and_then(|arg| arg.parse::<usize>().ok());
    let gigabytes = number(1).unwrap_or(4);
    let rounds = number(2).unwrap_or(3);
    let authority = Authority::new("bench")?;
    let services = Services::default();
    services.add("sink", Arc::new(Sink(vec![7u8; PIECE].into())));
    let here = "127.0.0.1:0".parse()?;
    let tls = node(TO.0, &authority)?;
    let admit = Arc::new(|_| true);
    let server = Server::bind(here, ServerSettings::default(), tls, services, admit).await?;
    let peers = Peers::new(node(1, &authority)?);
    peers.set_address(TO, &server.address()?.to_string());
    tokio::spawn(server.serve(std::future::pending()));

    let pieces = gigabytes * 1000;
    let bytes = (pieces * PIECE) as f64;
    framed_writes(&peers, 64).await?;
    reads(&peers, 64).await?;
    for _ in 0..rounds {
        let cpu_before = cpu();
        let started = Instant::now();
        plain(pieces).await?;
        report("plain TCP", bytes, cpu_before, started);
        let cpu_before = cpu();
        let started = Instant::now();
        framed_writes(&peers, pieces).await?;
        report("framed writes", bytes, cpu_before, started);
        let cpu_before = cpu();
        let started = Instant::now();
        reads(&peers, pieces).await?;
        report("framed reads", bytes, cpu_before, started);
        let cpu_before = cpu();
        let started = Instant::now();
        cipher(pieces)?;
        report("cipher alone", bytes, cpu_before, started);
    }
    Ok(())
}
