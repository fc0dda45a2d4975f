//! Takes over a drive of another node, with its shards.

use crate::bootstrapped::BootstrapRecord;
use crate::cluster::{attach_on, groups_that_need};
use crate::layout::{Layout, Occupancy};
use crate::meta::clear_metadata;
use crate::replace::{Replacer, internal};
use crate::setup::remember;
use bytes::Bytes;
use lakeport_admin::AdminError;
use lakeport_metadata::Freshness;
use lakeport_metadata::control::{ClusterMap, Drive, basis_revision};
use lakeport_proto::control::{AttachDrive, command, outcome};
use lakeport_types::{DriveId, ErrorClass, NodeId};
use std::path::Path;

const ADD_INSTEAD: &str = "to use it as a new drive, empty it and run `lakeport admin drive add`";

fn refuse(code: &str, message: String, remedy: &str) -> AdminError {
    AdminError::new(ErrorClass::PreconditionFailed, code, message).with_remedy(remedy)
}

impl Replacer {
    /// Every step may have been done by an earlier attempt.
    pub(crate) async fn attach_drive(
        &self,
        node: NodeId,
        path: &str,
    ) -> Result<DriveId, AdminError> {
        if let Some(peers) = self.peers.as_ref().filter(|_| node != self.node) {
            return attach_on(peers, node, path).await;
        }
        let _guard = self.drives.guard.lock().await;
        let layout = Layout::new(path);
        let open = self.drives.at(&layout);
        let id = match open {
            Some(id) => id,
            None => self.identify(&layout).await?,
        };
        let view = self.metadata.control(Freshness::Linearizable).await?;
        let map = view.map()?;
        let drive = map.as_ref().and_then(|map| map.drives.get(&id));
        let Some((map, drive)) = map.as_ref().zip(drive.filter(|drive| !drive.is_gone())) else {
            let message = format!(
                "drive {id} at {path} was replaced or removed, and holds nothing that is needed"
            );
            return Err(refuse("DriveGone", message, ADD_INSTEAD));
        };
        if let Some(other) = self.drive_at(&layout, &view)?.filter(|other| other.id != id) {
            let message = format!("drive {} belongs at {}", other.id, other.label);
            return Err(refuse("DriveExists", message, "mount the drive at another path"));
        }
        if drive.node != self.node || Path::new(&drive.label) != layout.mount {
            self.take_over(map, drive, &layout).await?;
        }
        if open.is_none() {
            if drive.node != self.node {
                clear_metadata(&layout).map_err(|e| internal(&layout, &e))?;
            }
            let opened = self.drives.open(&layout).await;
            opened.map_err(|e| internal(&layout, &e))?;
        }
        self.drives.watch(&layout);
        self.finish(&layout, id).await?;
        let bootstrapped = BootstrapRecord::of_this_user();
        remember(bootstrapped.as_ref(), &[layout.mount], self.cluster);
        tracing::info!(drive = %id, %path, from = %drive.node, "drive attached");
        Ok(id)
    }

    /// The drive of this store that is mounted at a path.
    async fn identify(&self, layout: &Layout) -> Result<DriveId, AdminError> {
        let path = layout.mount.display();
        if !matches!(layout.occupancy(), Ok(Occupancy::Ours)) {
            let message = format!("{path} holds no Lakeport drive");
            let remedy = "mount the drive there, readable by the server's user; for an empty one use `lakeport admin drive add`";
            return Err(refuse("NotADrive", message, remedy));
        }
        self.check_mounted(layout)?;
        let identity = self.opener.identify(layout).await.map_err(|error| {
            let remedy =
                "stop any server that uses it, and `chown -R` it to the user that runs this one";
            refuse("DriveUnreadable", format!("{path}: {error:#}"), remedy)
        })?;
        if identity.cluster != self.cluster {
            let message = format!("{path} belongs to another store, {}", identity.cluster);
            return Err(refuse("ForeignDrive", message, ADD_INSTEAD));
        }
        Ok(identity.drive)
    }

    async fn take_over(
        &self,
        map: &ClusterMap,
        drive: &Drive,
        layout: &Layout,
    ) -> Result<(), AdminError> {
        // Attaching deletes the former node's metadata copy on the drive.
        if let Some(groups) = groups_that_need(&*self.metadata, map, drive.node).await {
            let remedy = "start the other nodes, or start a node with all drives of this one";
            return Err(refuse("NoMajority", groups, remedy));
        }
        let command = command::Kind::AttachDrive(AttachDrive {
            drive_id: Bytes::copy_from_slice(drive.id.0.as_bytes()),
            node_id: self.node.0,
            label: layout.mount.display().to_string(),
            based_on: basis_revision(drive.revision),
        });
        match self.metadata.propose_control(command).await? {
            outcome::Kind::Refused(refused) => {
                let remedy = "retry when `lakeport admin drive list` shows the drive or its node as down, on a node that stays";
                Err(refuse("Refused", refused.detail, remedy))
            }
            _ => Ok(()),
        }
    }
}
