//! Our own encodings of what Raft stores: entries, votes, marks, snapshots.
//!
//! openraft's types move between its releases; what lies on disk must not. Every record begins with
//! a magic number and a version and ends in a checksum over everything before it, and names the
//! group (and for an entry the index) that it belongs to, so that a row can't pass for another.
//! All numbers are big endian. The pages are `docs/internals/formats/raft-log.md` and
//! `docs/internals/formats/raft-snapshot.md`; golden files stand in `tests/data/v1`.

mod applied;
mod codec;
mod entry;
mod marks;
mod membership;
mod messages;
mod snapshot;

#[cfg(test)]
pub(crate) mod golden;

pub(crate) use applied::Applied;
pub use codec::FormatError;
pub(crate) use codec::{Decoder, Encoder};
pub(crate) use entry::{StoredEntry, decode_entry, encode_entry};
pub(crate) use marks::{decode_log_id, decode_vote, encode_log_id, encode_vote};
pub(crate) use messages::{
    decode_append, decode_appended, decode_installed, decode_snapshot_head, decode_transfer,
    decode_transferred, decode_vote_request, decode_vote_response, encode_append, encode_appended,
    encode_installed, encode_snapshot_head, encode_transfer, encode_transferred,
    encode_vote_request, encode_vote_response,
};
pub(crate) use snapshot::{
    FRAME_BYTES_MAX, SnapshotDecoder, SnapshotEncoder, SnapshotHeader, is_end_frame,
};
