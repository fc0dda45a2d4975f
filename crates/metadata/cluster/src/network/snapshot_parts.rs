//! A snapshot sent in parts. Each part is a request of its own and is repeated until it is
//! acknowledged, so a transfer survives a broken connection and has no limit of time.

use super::calls::Calls;
use super::service::SERVICE;
use crate::blocking::blocking;
use crate::format::{Decoder, Encoder, FormatError, decode_installed, encode_installed};
use crate::group::RaftGroup;
use crate::state::{Received, SnapshotData};
use crate::types::{SnapshotMeta, TypeConfig, Vote};
use bytes::Bytes;
use futures::stream::{self, BoxStream, StreamExt};
use lakeport_env::Backoff;
use lakeport_rpc::{Frame, Frames, Lane, Refusal};
use lakeport_types::NodeId;
use openraft::type_config::alias::SnapshotOf;
use std::time::Duration;

/// The method that takes a part. Called without a stream it does nothing, which tells that the peer is up.
pub(super) const METHOD: &str = "snapshot_part";

const VERSION: u8 = 1;
const PART: [u8; 4] = *b"LKMP";
const ACK: [u8; 4] = *b"LKMK";

/// A part ends with the frame that reaches this size.
const PART_BYTES: usize = 2 * 1024 * 1024;
/// Enough for a link of 0.3 Mbit/s.
const PART_TIMEOUT: Duration = Duration::from_secs(60);
const RESENDS: Backoff = Backoff::doubling(Duration::from_millis(250), Duration::from_secs(2));

const STORED: u8 = 0;
const INSTALLED: u8 = 1;
const LATER: u8 = 2;
const UNKNOWN: u8 = 3;

/// The node that gets a snapshot, and the name under which its [`METHOD`] is called.
#[derive(Clone, Copy)]
pub(super) struct Receiver<'a> {
    pub(super) node: NodeId,
    pub(super) method: &'a str,
}

fn encode_part(first: u64, n_frames: u64) -> Vec<u8> {
    let mut out = Encoder::new(PART, VERSION, 16);
    out.u64(first).u64(n_frames);
    out.seal()
}

fn decode_part(record: &[u8]) -> Result<(u64, u64), FormatError> {
    let mut from = Decoder::open("snapshot part", PART, VERSION, record)?;
    let numbers = (from.u64("first frame")?, from.u64("frame count")?);
    from.finish()?;
    Ok(numbers)
}

fn encode_ack(status: u8, body: Vec<u8>) -> Frame {
    let mut out = Encoder::new(ACK, VERSION, 1);
    out.u8(status);
    Frame { head: out.seal().into(), body: body.into() }
}

fn decode_ack(record: &[u8]) -> Result<u8, FormatError> {
    let mut from = Decoder::open("snapshot acknowledgement", ACK, VERSION, record)?;
    let status = from.u8("status")?;
    from.finish()?;
    Ok(status)
}

/// Sends the frames of the snapshot that `head` describes, and returns the receiver's vote when it
/// is installed. Fails if the receiver has lost the transfer, or took no part for `stall_timeout`.
pub(super) async fn send(
    calls: &impl Calls,
    to: Receiver<'_>,
    head: Bytes,
    mut frames: BoxStream<'static, Frame>,
    stall_timeout: Duration,
) -> Result<Vote, String> {
    let mut first = 0;
    loop {
        let mut part = Vec::new();
        let mut bytes = 0;
        while bytes < PART_BYTES
            && let Some(frame) = frames.next().await
        {
            bytes += frame.body.len();
            part.push(frame.body);
        }
        if part.is_empty() {
            return Err("the snapshot ended early".into());
        }
        let ack = send_part(calls, to, &head, first, &part, stall_timeout).await?;
        match decode_ack(&ack.head).map_err(|e| e.to_string())? {
            STORED => first += part.len() as u64,
            INSTALLED => return decode_installed(&ack.body).map_err(|e| e.to_string()),
            _ => return Err("the receiver has lost the earlier parts of the snapshot".into()),
        }
    }
}

/// Repeats a part until there is a response other than "later".
async fn send_part(
    calls: &impl Calls,
    to: Receiver<'_>,
    head: &Bytes,
    first: u64,
    part: &[Bytes],
    stall_timeout: Duration,
) -> Result<Frame, String> {
    let mut retries = RESENDS.within(stall_timeout).start();
    loop {
        let mut frames =
            vec![Frame { head: head.clone(), body: encode_part(first, part.len() as u64).into() }];
        for body in part {
            let head = Bytes::new();
            let body = body.clone();
            frames.push(Frame { head, body });
        }
        let sent =
            calls.send(to.node, Lane::Bulk, SERVICE, to.method, stream::iter(frames), PART_TIMEOUT);
        let error = match sent.await {
            Ok(ack) if decode_ack(&ack.head) != Ok(LATER) => return Ok(ack),
            Ok(_) => "the receiver is busy or has no room".to_owned(),
            Err(error @ lakeport_rpc::Error::Refused { .. }) => return Err(error.to_string()),
            Err(error) => error.to_string(),
        };
        let Some(pause) = retries.next_pause() else {
            return Err(error);
        };
        if retries.n_failed() == 1 {
            metrics::counter!("lakeport_raft_snapshot_interruptions_total").increment(1);
            tracing::info!(to = %to.node, frame = first, %error, "snapshot transfer interrupted; will resume");
        }
        tokio::time::sleep(pause).await;
    }
}

/// Takes in one part, and installs the snapshot if it is the last. `numbers` is the body of the
/// stream's first frame.
pub(super) async fn receive(
    group: &RaftGroup,
    vote: Vote,
    meta: SnapshotMeta,
    numbers: &[u8],
    mut frames: Frames,
) -> Result<Frame, Refusal> {
    let invalid = |error: &dyn std::fmt::Display| Refusal::NotUnderstood(error.to_string());
    let (first, n_frames) = decode_part(numbers).map_err(|e| invalid(&e))?;
    let mut part = Vec::new();
    let mut bytes = 0;
    while (part.len() as u64) < n_frames {
        if bytes >= PART_BYTES {
            return Err(invalid(&"a snapshot part is too large"));
        }
        let Ok(Some(frame)) = frames.next().await else {
            return Ok(encode_ack(LATER, Vec::new()));
        };
        bytes += frame.body.len().max(1);
        part.push(frame.body);
    }
    let received = blocking(|| group.state().receive_part((vote, meta.clone()), first, &part));
    let snapshot = match received.map_err(|e| invalid(&e))? {
        Received::Stored => return Ok(encode_ack(STORED, Vec::new())),
        Received::Later => return Ok(encode_ack(LATER, Vec::new())),
        Received::Unknown => return Ok(encode_ack(UNKNOWN, Vec::new())),
        Received::Complete(snapshot) => snapshot,
    };
    let snapshot = SnapshotOf::<TypeConfig, SnapshotData> { meta, snapshot };
    let installed = group.raft().install_full_snapshot(vote, snapshot).await;
    let installed = installed.map_err(|e| Refusal::NotNow(e.to_string()))?;
    Ok(encode_ack(INSTALLED, encode_installed(&installed.vote)))
}
