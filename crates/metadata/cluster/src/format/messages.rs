//! What members of a group say to each other. Not stored anywhere, but nodes of different versions
//! talk to each other during an upgrade: so the same rules hold as for what lies on disk.
//!
//! A message is a small record; the entries of an append follow it as they lie in the log, each with
//! its length in front (`docs/internals/formats/raft-messages.md`).

use super::membership::{decode_membership, encode_membership};
use super::{Decoder, Encoder, FormatError, decode_entry, encode_entry};
use crate::types::{Entry, LogId, SnapshotMeta, StoredMembership, TypeConfig, Vote};
use bytes::{BufMut, Bytes, BytesMut};
use lakeport_metadata::Plane;
use openraft::raft::{
    AppendEntriesRequest, AppendError, AppendResult, TransferLeaderError, TransferLeaderRequest,
    TransferLeaderResponse, VoteRequest, VoteResponse,
};

const VERSION: u8 = 1;
const APPEND: [u8; 4] = *b"LKMA";
const APPENDED: [u8; 4] = *b"LKMB";
const VOTE: [u8; 4] = *b"LKMV";
const VOTED: [u8; 4] = *b"LKMW";
const TRANSFER: [u8; 4] = *b"LKMT";
const TRANSFERRED: [u8; 4] = *b"LKMU";
const SNAPSHOT: [u8; 4] = *b"LKMS";
const INSTALLED: [u8; 4] = *b"LKMI";

/// Entries that one request may carry: what a leader puts in at most, with room for later versions.
const ENTRIES_MAX: usize = 4_096;

type Append = AppendEntriesRequest<TypeConfig>;
type Appended = AppendResult<TypeConfig>;

fn put_vote(out: &mut Encoder, vote: &Vote) {
    out.u8(u8::from(vote.committed)).leader(vote.leader_id);
}

fn take_vote(from: &mut Decoder<'_>) -> Result<Vote, FormatError> {
    let committed = from.flag("committed")?;
    let leader_id = from.leader()?;
    Ok(Vote { leader_id, committed })
}

pub(crate) fn encode_append(plane: Plane, request: &Append) -> (Vec<u8>, Bytes) {
    let mut out = Encoder::new(APPEND, VERSION, 96);
    out.plane(plane);
    put_vote(&mut out, &request.vote);
    out.optional_log_id(request.prev_log_id.as_ref());
    out.optional_log_id(request.leader_commit.as_ref());
    out.u32(u32::try_from(request.entries.len()).expect("a few hundred entries"));
    let mut body = BytesMut::new();
    for entry in &request.entries {
        // How long the log is before it is each node's own matter.
        let (record, _) = encode_entry(plane, entry, 0);
        body.put_u32(u32::try_from(record.len()).expect("entries are of a few megabytes"));
        body.put_slice(&record);
    }
    (out.seal(), body.freeze())
}

pub(crate) fn decode_append(head: &[u8], body: &Bytes) -> Result<(Plane, Append), FormatError> {
    let mut from = Decoder::open("append request", APPEND, VERSION, head)?;
    let plane = from.plane()?;
    let vote = take_vote(&mut from)?;
    let prev_log_id = from.optional_log_id("previous log id")?;
    let leader_commit = from.optional_log_id("commit")?;
    let n = from.u32("number of entries")? as usize;
    if n > ENTRIES_MAX {
        return Err(from.malformed("number of entries"));
    }
    let mut entries: Vec<Entry> = Vec::with_capacity(n);
    let mut next = prev_log_id.as_ref().map(|id| id.index + 1);
    let mut rest = body.clone();
    for _ in 0..n {
        let record = split_record(&mut rest).ok_or_else(|| from.malformed("entries"))?;
        // The first entry of a log has index 0.
        let index = next.unwrap_or(0);
        entries.push(decode_entry(plane, index, &record)?.entry);
        next = Some(index + 1);
    }
    if !rest.is_empty() {
        return Err(from.malformed("entries"));
    }
    from.finish()?;
    let request = AppendEntriesRequest { vote, prev_log_id, entries, leader_commit };
    Ok((plane, request))
}

fn split_record(rest: &mut Bytes) -> Option<Bytes> {
    let len = rest.get(..4)?.try_into().ok()?;
    let len = u32::from_be_bytes(len) as usize;
    if rest.len() - 4 < len {
        return None;
    }
    let _ = rest.split_to(4);
    Some(rest.split_to(len))
}

pub(crate) fn encode_appended(response: &Appended) -> Vec<u8> {
    let mut out = Encoder::new(APPENDED, VERSION, 32);
    match response {
        // A follower accepts all entries of a request, or none.
        Ok(_) => {
            out.u8(0);
        }
        // Without the hint, the leader finds the last common entry by binary search.
        Err(AppendError::Conflict { log_id: _, hint: _ }) => {
            out.u8(2);
        }
        Err(AppendError::HigherVote(vote)) => {
            out.u8(3);
            put_vote(&mut out, vote);
        }
    }
    out.seal()
}

/// The response omits the log ids that the leader knows from its request: `previous`, which the
/// entries follow, and `last`, at which they end.
pub(crate) fn decode_appended(
    record: &[u8],
    previous: Option<LogId>,
    last: Option<LogId>,
) -> Result<Appended, FormatError> {
    let mut from = Decoder::open("append response", APPENDED, VERSION, record)?;
    let response = match from.u8("kind")? {
        0 => Ok(last),
        1 => Ok(from.optional_log_id("log id")?),
        2 => {
            let log_id = previous.ok_or_else(|| from.malformed("conflict"))?;
            Err(AppendError::Conflict { log_id, hint: None })
        }
        3 => Err(AppendError::HigherVote(take_vote(&mut from)?)),
        _ => return Err(from.malformed("kind")),
    };
    from.finish()?;
    Ok(response)
}

pub(crate) fn encode_vote_request(plane: Plane, request: &VoteRequest<TypeConfig>) -> Vec<u8> {
    let mut out = Encoder::new(VOTE, VERSION, 64);
    out.plane(plane);
    put_vote(&mut out, &request.vote);
    out.optional_log_id(request.last_log_id.as_ref());
    out.u8(u8::from(request.leadership_transfer_from.is_some()));
    out.seal()
}

/// A vote request as it arrives. It says that leadership is being transferred, but not by whom.
pub(crate) struct VoteMessage {
    pub(crate) plane: Plane,
    vote: Vote,
    last_log_id: Option<LogId>,
    is_transfer: bool,
}

impl VoteMessage {
    /// The request for a voter whose vote is `own`. A transfer's target campaigns in the term after
    /// its source's, so a transfer overrides only the lease of a leader of that previous term.
    pub(crate) fn for_voter(&self, own: Vote) -> VoteRequest<TypeConfig> {
        let is_next_term = own.leader_id.term + 1 == self.vote.leader_id.term;
        VoteRequest {
            vote: self.vote,
            last_log_id: self.last_log_id,
            leadership_transfer_from: (self.is_transfer && is_next_term).then_some(own),
        }
    }
}

pub(crate) fn decode_vote_request(record: &[u8]) -> Result<VoteMessage, FormatError> {
    let mut from = Decoder::open("vote request", VOTE, VERSION, record)?;
    let message = VoteMessage {
        plane: from.plane()?,
        vote: take_vote(&mut from)?,
        last_log_id: from.optional_log_id("last log id")?,
        is_transfer: from.flag("leadership transfer")?,
    };
    from.finish()?;
    Ok(message)
}

pub(crate) fn encode_vote_response(response: &VoteResponse<TypeConfig>) -> Vec<u8> {
    let mut out = Encoder::new(VOTED, VERSION, 64);
    put_vote(&mut out, &response.vote);
    out.u8(u8::from(response.vote_granted));
    out.optional_log_id(response.last_log_id.as_ref());
    out.seal()
}

pub(crate) fn decode_vote_response(record: &[u8]) -> Result<VoteResponse<TypeConfig>, FormatError> {
    let mut from = Decoder::open("vote response", VOTED, VERSION, record)?;
    let response = VoteResponse {
        vote: take_vote(&mut from)?,
        vote_granted: from.flag("granted")?,
        last_log_id: from.optional_log_id("last log id")?,
    };
    from.finish()?;
    Ok(response)
}

pub(crate) fn encode_transfer(
    plane: Plane,
    request: &TransferLeaderRequest<TypeConfig>,
) -> Vec<u8> {
    let mut out = Encoder::new(TRANSFER, VERSION, 64);
    out.plane(plane);
    put_vote(&mut out, request.from_leader());
    out.u64(*request.to_node_id());
    out.optional_log_id(request.last_log_id());
    out.seal()
}

pub(crate) fn decode_transfer(
    record: &[u8],
) -> Result<(Plane, TransferLeaderRequest<TypeConfig>), FormatError> {
    let mut from = Decoder::open("leader transfer", TRANSFER, VERSION, record)?;
    let plane = from.plane()?;
    let vote = take_vote(&mut from)?;
    let to = from.u64("target")?;
    let last = from.optional_log_id("last log id")?;
    from.finish()?;
    Ok((plane, TransferLeaderRequest::new(vote, to, last)))
}

pub(crate) fn encode_transferred(response: &TransferLeaderResponse<TypeConfig>) -> Vec<u8> {
    let mut out = Encoder::new(TRANSFERRED, VERSION, 64);
    match response {
        Ok(()) => {
            out.u8(0);
        }
        Err(TransferLeaderError::VoteChanged { expected, actual }) => {
            out.u8(1);
            put_vote(&mut out, expected);
            put_vote(&mut out, actual);
        }
        Err(TransferLeaderError::LogNotFlushed { expected, actual }) => {
            out.u8(2).optional_log_id(expected.as_ref()).optional_log_id(actual.as_ref());
        }
    }
    out.seal()
}

pub(crate) fn decode_transferred(
    record: &[u8],
) -> Result<TransferLeaderResponse<TypeConfig>, FormatError> {
    let mut from = Decoder::open("transfer response", TRANSFERRED, VERSION, record)?;
    let response = match from.u8("kind")? {
        0 => Ok(()),
        1 => Err(TransferLeaderError::VoteChanged {
            expected: take_vote(&mut from)?,
            actual: take_vote(&mut from)?,
        }),
        2 => Err(TransferLeaderError::LogNotFlushed {
            expected: from.optional_log_id("expected")?,
            actual: from.optional_log_id("actual")?,
        }),
        _ => return Err(from.malformed("kind")),
    };
    from.finish()?;
    Ok(response)
}

/// What stands in front of the frames of a snapshot on its way.
pub(crate) fn encode_snapshot_head(plane: Plane, vote: &Vote, meta: &SnapshotMeta) -> Vec<u8> {
    let mut out = Encoder::new(SNAPSHOT, VERSION, 256);
    out.plane(plane);
    put_vote(&mut out, vote);
    out.optional_log_id(meta.last_log_id.as_ref());
    out.optional_log_id(meta.last_membership.log_id().as_ref());
    encode_membership(&mut out, meta.last_membership.membership());
    out.seal()
}

pub(crate) fn decode_snapshot_head(
    record: &[u8],
) -> Result<(Plane, Vote, SnapshotMeta), FormatError> {
    let mut from = Decoder::open("snapshot head", SNAPSHOT, VERSION, record)?;
    let plane = from.plane()?;
    let vote = take_vote(&mut from)?;
    let last_log_id = from.optional_log_id("last log id")?;
    let membership_id = from.optional_log_id("membership log id")?;
    let membership = decode_membership(&mut from)?;
    from.finish()?;
    let meta = SnapshotMeta {
        last_log_id,
        last_membership: StoredMembership::new(membership_id, membership),
    };
    Ok((plane, vote, meta))
}

pub(crate) fn encode_installed(vote: &Vote) -> Vec<u8> {
    let mut out = Encoder::new(INSTALLED, VERSION, 32);
    put_vote(&mut out, vote);
    out.seal()
}

pub(crate) fn decode_installed(record: &[u8]) -> Result<Vote, FormatError> {
    let mut from = Decoder::open("snapshot response", INSTALLED, VERSION, record)?;
    let vote = take_vote(&mut from)?;
    from.finish()?;
    Ok(vote)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::format::golden;
    use crate::types::{CommandBatch, LeaderId, Membership, Payload, PeerNode};
    use lakeport_types::{IndexGroupId, TimestampMs};
    use std::collections::{BTreeMap, BTreeSet};

    const PLANE: Plane = Plane::Index(IndexGroupId(7));

    fn id(term: u64, index: u64) -> LogId {
        LogId::new(LeaderId { term, node_id: 2 }, index)
    }

    fn vote() -> Vote {
        Vote { leader_id: LeaderId { term: 5, node_id: 2 }, committed: true }
    }

    fn membership() -> Membership {
        let nodes = (1..=2).map(|id| {
            let address = format!("node{id}:9010");
            (id, PeerNode { address })
        });
        let nodes: BTreeMap<u64, PeerNode> = nodes.collect();
        Membership::new(vec![BTreeSet::from([1, 2])], nodes).unwrap()
    }

    #[test]
    fn golden_append() {
        let batch = CommandBatch::encode(TimestampMs(99), &[Bytes::from_static(b"put")]);
        let request = AppendEntriesRequest {
            vote: vote(),
            prev_log_id: Some(id(4, 10)),
            entries: vec![
                Entry { log_id: id(5, 11), payload: Payload::Normal(batch) },
                Entry { log_id: id(5, 12), payload: Payload::Membership(membership()) },
            ],
            leader_commit: Some(id(4, 9)),
        };
        let (head, body) = encode_append(PLANE, &request);
        golden::check("message-append", &[&head[..], &body[..]].concat());
        let (plane, back) = decode_append(&head, &body).unwrap();
        assert_eq!(plane, PLANE);
        assert_eq!((back.vote, back.prev_log_id), (vote(), Some(id(4, 10))));
        assert_eq!(back.leader_commit, request.leader_commit);
        assert_eq!(back.entries, request.entries);
        for cut in [0, 3, 9, body.len() - 1] {
            assert!(decode_append(&head, &body.slice(..cut)).is_err(), "{cut}");
        }
    }

    #[test]
    fn append_responses_keep_the_released_encoding() {
        let previous = Some(id(4, 10));
        let last = Some(id(5, 12));
        let conflict = || Err(AppendError::Conflict { log_id: id(4, 10), hint: None });
        for (response, kind, fields) in
            [(Ok(last), 0, 0), (conflict(), 2, 0), (Err(AppendError::HigherVote(vote())), 3, 17)]
        {
            let record = encode_appended(&response);
            assert_eq!(record[..6], [b'L', b'K', b'M', b'B', 1, kind]);
            assert_eq!(record.len(), 6 + fields + 16);
            assert_eq!(decode_appended(&record, previous, last).unwrap(), response);
        }
        assert!(decode_appended(&encode_appended(&conflict()), None, last).is_err());
    }

    #[test]
    fn a_transfer_overrides_only_the_lease_of_the_previous_term() {
        for (term, sent, received) in [
            (6, Some(vote()), Some(vote())),
            (6, None, None),
            (5, Some(vote()), None),
            (7, Some(vote()), None),
        ] {
            let request = |leadership_transfer_from| VoteRequest {
                vote: Vote::new(term, 3),
                last_log_id: Some(id(4, 10)),
                leadership_transfer_from,
            };
            let message = decode_vote_request(&encode_vote_request(PLANE, &request(sent))).unwrap();
            assert_eq!((message.plane, message.for_voter(vote())), (PLANE, request(received)));
        }
    }

    #[test]
    fn answers_come_back() {
        let changed = TransferLeaderError::VoteChanged { expected: vote(), actual: vote() };
        let behind = TransferLeaderError::LogNotFlushed { expected: Some(id(3, 4)), actual: None };
        for response in [Ok(()), Err(changed), Err(behind)] {
            let record = encode_transferred(&response);
            assert_eq!(decode_transferred(&record).unwrap(), response);
        }
        assert_eq!(decode_installed(&encode_installed(&vote())).unwrap(), vote());
    }

    #[test]
    fn questions_come_back() {
        let response = VoteResponse::new(vote(), Some(id(4, 10)), true);
        let record = encode_vote_response(&response);
        assert_eq!(decode_vote_response(&record).unwrap(), response);
        let request = TransferLeaderRequest::new(vote(), 3, Some(id(4, 10)));
        let record = encode_transfer(PLANE, &request);
        assert_eq!(decode_transfer(&record).unwrap(), (PLANE, request));
        let meta = SnapshotMeta {
            last_log_id: Some(id(4, 10)),
            last_membership: StoredMembership::new(Some(id(1, 0)), membership()),
        };
        let record = encode_snapshot_head(PLANE, &vote(), &meta);
        assert_eq!(decode_snapshot_head(&record).unwrap(), (PLANE, vote(), meta));
    }
}
