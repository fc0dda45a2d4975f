//! The messages of `proto/replication`, with their methods.

mod progress;

/// Written by `cargo xtask proto`.
mod generated {
    #![allow(clippy::all, dead_code, unreachable_pub)]
    include!("generated/lakeport.replication.v1.rs");
}

pub(crate) use generated::past_request::Ask;
pub(crate) use generated::request::Call;
pub(crate) use generated::*;

use crate::error::{Error, Result};
use bytes::Bytes;
use lakeport_gateway::Sealer;
use lakeport_proto::index::{Striped, VersionClass, VersionName, body, part};
use prost::Message;

/// Rises when a site must refuse what it would otherwise misread.
pub(crate) const PROTOCOL: u64 = 1;
/// The value of [`Response::capabilities`], without which a primary of 0.3.0 would leave out calls.
pub(crate) const CAPABILITIES: u32 = 1;

pub(crate) fn seal(sealer: &Sealer, purpose: &str, message: &impl Message) -> Bytes {
    sealer.seal(purpose, &message.encode_to_vec()).into()
}

pub(crate) fn open<M: Message + Default>(
    sealer: &Sealer,
    purpose: &str,
    sealed: &[u8],
) -> Result<M> {
    let plain = sealer.open(purpose, sealed).map_err(|_| {
        Error::new(
            "InvalidArgument",
            format!("'{purpose}' is damaged, or was encrypted with another key"),
            "use the key that the replica was added with",
        )
    })?;
    M::decode(&plain.expose()[..]).map_err(|_| Error::malformed(purpose))
}

impl Item {
    pub(crate) fn name(&self) -> VersionName {
        VersionName { key: self.key.clone(), commit_order: self.commit_order }
    }

    pub(crate) fn path(&self) -> String {
        format!("{}/{}", self.bucket.name, self.key)
    }

    pub(crate) fn is_put(&self) -> bool {
        matches!(self.action(), Action::Put | Action::Repair)
    }

    pub(crate) fn is_retained(&self) -> bool {
        self.class() == VersionClass::Retained
    }

    /// The bodies that are not in the record, in their order.
    pub(crate) fn writes(&mut self) -> Vec<&mut Striped> {
        if let Some(body::Kind::Striped(write)) =
            self.object.as_mut().and_then(|object| object.body.as_mut()?.kind.as_mut())
        {
            return vec![write];
        }
        let parts = self.parts.iter_mut().filter_map(|part| match &mut part.body {
            Some(part::Body::Striped(write)) => Some(write),
            _ => None,
        });
        parts.collect()
    }

    pub(crate) fn body_sizes(&mut self) -> Vec<u64> {
        self.writes().iter().map(|write| write.size).collect()
    }
}

impl From<&Bucket> for BucketRef {
    fn from(bucket: &Bucket) -> Self {
        Self { id: bucket.row.bucket_id, name: bucket.row.name.clone() }
    }
}
