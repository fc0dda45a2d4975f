use super::identity::{IdentityRow, NodeIdentity};
use crate::error::Error;
use crate::format::Applied;
use crate::keys;
use crate::state::GroupRows;
use bytes::Bytes;
use lakeport_kv::Kv;
use lakeport_metadata::control::{ClusterMap, ControlView};
use lakeport_metadata::{MetadataError, Plane};
use lakeport_proto::control::Initialize;
use lakeport_types::IndexGroupId;
use prost::Message;
use std::sync::Arc;

/// What can be read from a node's metadata store before the node starts: its owner, and the last
/// known control state.
pub struct Stored {
    pub identity: NodeIdentity,
    beginning: Option<Initialize>,
    control: Option<ControlView>,
}

impl Stored {
    /// Returns `None` if the store has not bootstrapped or joined a cluster. Blocks.
    pub fn read(kv: &dyn Kv) -> Result<Option<Self>, Error> {
        let Some(row) = IdentityRow::load(kv)? else {
            return Ok(None);
        };
        Ok(Some(Self {
            identity: row.identity,
            beginning: decode_beginning(&row)?,
            control: control_view(kv)?,
        }))
    }

    /// Returns the last known cluster map.
    pub fn map(&self) -> Result<Option<Arc<ClusterMap>>, Error> {
        let map = self.control.as_ref().map(ControlView::map).transpose();
        Ok(map.map_err(unreadable)?.flatten())
    }

    /// Returns every index group in the last known cluster map.
    pub fn index_groups(&self) -> Result<Vec<IndexGroupId>, Error> {
        let map = self.map()?;
        Ok(map.map_or_else(Vec::new, |map| map.index_groups.keys().copied().collect()))
    }

    /// Returns a sealed key of the cluster from control state, or else from the bootstrap or join
    /// data.
    pub fn sealed_secret(&self, name: &str) -> Result<Option<Bytes>, Error> {
        if let Some(view) = &self.control
            && let Some(secret) = view.sealed_secret(name).map_err(unreadable)?
        {
            return Ok(Some(secret.sealed_secret));
        }
        let secrets = self.beginning.iter().flat_map(|f| &f.sealed_secrets);
        let named = secrets.filter(|secret| secret.name == name);
        let mut sealed = named.filter_map(|secret| secret.secret.as_ref());
        Ok(sealed.next().map(|sealed| sealed.ciphertext.clone()))
    }
}

/// Decodes the bootstrap or join data that a node keeps until it has control state.
pub(super) fn decode_beginning(row: &IdentityRow) -> Result<Option<Initialize>, Error> {
    let command = row.beginning.command().cloned();
    let command = command.map(Initialize::decode).transpose();
    command.map_err(|e| Error::BootstrapRefused { reason: e.to_string() })
}

fn control_view(kv: &dyn Kv) -> Result<Option<ControlView>, Error> {
    let plane = Plane::Control;
    let rows = kv.snapshot(keys::ROWS)?;
    let Some(mark) = rows.get(&keys::applied(plane))? else {
        return Ok(None);
    };
    let applied =
        Applied::decode(plane, &mark).map_err(|source| Error::Damaged { plane, source })?;
    let index = applied.log_id.map_or(0, |id| id.index);
    let rows = GroupRows::new(rows, plane, applied.generation);
    let view = ControlView::new(Arc::new(rows), index);
    view.map(Some).map_err(unreadable)
}

fn unreadable(error: lakeport_metadata::control::ReadError) -> Error {
    Error::Raft { plane: Plane::Control, reason: MetadataError::from(error).to_string() }
}
