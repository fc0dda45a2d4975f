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

/// What a node's metadata store says before the node is started: whose it is, and control state as it was
/// when this node last heard of it.
pub struct Stored {
    /// The cluster, and the node.
    pub identity: NodeIdentity,
    beginning: Option<Initialize>,
    control: Option<ControlView>,
}

impl Stored {
    /// Reads it; `None` when nothing was bootstrapped or joined in this store. Blocks.
    ///
    /// # Errors
    /// When the store can't be read, or a row is damaged.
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

    /// The cluster map as this node knew it last.
    pub fn map(&self) -> Result<Option<Arc<ClusterMap>>, Error> {
        let map = self.control.as_ref().map(ControlView::map).transpose();
        Ok(map.map_err(unreadable)?.flatten())
    }

    /// Every index group that control state names.
    pub fn index_groups(&self) -> Result<Vec<IndexGroupId>, Error> {
        let map = self.map()?;
        Ok(map.map_or_else(Vec::new, |map| map.index_groups.keys().copied().collect()))
    }

    /// A sealed key of the cluster, as it was put last, or as the node was given it at its beginning.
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

/// What a node was given at its beginning, while it has no control state.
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
