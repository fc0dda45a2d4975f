//! Makes an empty drive part of the store: in the place of a lost one, or as one more.

use crate::bootstrapped::BootstrapRecord;
use crate::cluster::{add_on, replace_on};
use crate::drive_set::DriveSet;
use crate::layout::{Layout, Occupancy};
use crate::new_store::{capacity, drive_row};
use crate::sealing::{SealingKeys, write_sealing_key};
use crate::setup::remember;
use crate::store::Opener;
use async_trait::async_trait;
use bytes::Bytes;
use lakeport_admin::{AdminError, DriveReplacer};
use lakeport_env::Randomness;
use lakeport_heal::Healer;
use lakeport_kv::MirroredKv;
use lakeport_metadata::control::{ControlView, Drive, basis_revision};
use lakeport_metadata::{Freshness, MetadataClient};
use lakeport_proto::control::{self, AddDrive, ReplaceDrive, command, outcome};
use lakeport_rpc::Peers;
use lakeport_types::{ClusterId, DriveId, ErrorClass, HasClass, NodeId};
use std::path::Path;
use std::sync::Arc;
use uuid::Uuid;

#[derive(Clone)]
pub(crate) struct Replacer {
    /// This node, and how to reach the others.
    pub(crate) node: NodeId,
    pub(crate) peers: Option<Arc<Peers>>,
    pub(crate) cluster: ClusterId,
    pub(crate) opener: Opener,
    pub(crate) metadata: Arc<dyn MetadataClient>,
    pub(crate) drives: Arc<DriveSet>,
    pub(crate) healer: Healer,
    pub(crate) random: Arc<dyn Randomness>,
    pub(crate) sealing_key: SealingKeys,
    pub(crate) kv: Arc<MirroredKv>,
    /// Plain folders are drives here.
    pub(crate) allow_folders: bool,
}

fn refuse(class: ErrorClass, code: &str, message: String) -> AdminError {
    AdminError::new(class, code, message)
}

#[async_trait]
impl DriveReplacer for Replacer {
    async fn replace(&self, lost: DriveId) -> Result<DriveId, AdminError> {
        let replacer = self.clone();
        to_its_end(async move { replacer.replace_drive(lost).await }).await
    }

    async fn add(&self, node: NodeId, path: &str) -> Result<DriveId, AdminError> {
        let replacer = self.clone();
        let path = path.to_owned();
        to_its_end(async move { replacer.add_drive(node, &path).await }).await
    }

    async fn attach(&self, node: NodeId, path: &str) -> Result<DriveId, AdminError> {
        let replacer = self.clone();
        let path = path.to_owned();
        to_its_end(async move { replacer.attach_drive(node, &path).await }).await
    }
}

/// Goes on when the client, or the node between, goes away: a drive is made whole.
async fn to_its_end(
    work: impl Future<Output = Result<DriveId, AdminError>> + Send + 'static,
) -> Result<DriveId, AdminError> {
    let done = tokio::spawn(work).await;
    done.unwrap_or_else(|e| Err(refuse(ErrorClass::Internal, "FormatFailed", e.to_string())))
}

impl Replacer {
    async fn replace_drive(&self, lost: DriveId) -> Result<DriveId, AdminError> {
        let view = self.metadata.control(Freshness::Linearizable).await?;
        if let (Some(drive), Some(peers)) = (view.drive(lost)?, &self.peers)
            && drive.node != self.node
        {
            return replace_on(peers, drive.node, lost).await;
        }
        // One at a time, and nobody else opens what is being made here.
        let _guard = self.drives.guard.lock().await;
        let view = self.metadata.control(Freshness::Linearizable).await?;
        let drive = view.drive(lost)?.ok_or_else(|| {
            refuse(ErrorClass::NotFound, "NoSuchDrive", format!("there is no drive {lost}"))
        })?;
        check_lost(&drive)?;
        let layout = Layout::new(&drive.label);
        let new = self.take_place(&layout, &view).await?;
        let capacity = capacity(&layout).map_err(|e| internal(&layout, &e))?;
        let row = drive_row(self.node, drive.label.clone(), new, capacity);
        let command = command::Kind::ReplaceDrive(ReplaceDrive {
            old_drive_id: Bytes::copy_from_slice(lost.0.as_bytes()),
            new_drive: Some(row),
            based_on: basis_revision(drive.revision),
        });
        // The drive is here before the map names it, so that nobody finds it missing.
        if let outcome::Kind::Refused(refused) = self.metadata.propose_control(command).await? {
            self.drives.let_go(new);
            return Err(refuse(ErrorClass::PreconditionFailed, "Refused", refused.detail));
        }
        self.drives.watch(&layout);
        self.kv.look_now();
        self.healer.drive_was_replaced();
        tracing::info!(old = %lost, %new, path = %drive.label, "drive replaced; healing starts");
        Ok(new)
    }

    async fn add_drive(&self, node: NodeId, path: &str) -> Result<DriveId, AdminError> {
        if let Some(peers) = self.peers.as_ref().filter(|_| node != self.node) {
            return add_on(peers, node, path).await;
        }
        let _guard = self.drives.guard.lock().await;
        let view = self.metadata.control(Freshness::Linearizable).await?;
        let layout = Layout::new(path);
        if let Some(known) = self.drive_at(&layout, &view)? {
            return told_again(&known, &layout);
        }
        let new = self.take_place(&layout, &view).await?;
        let capacity = capacity(&layout).map_err(|e| internal(&layout, &e))?;
        let label = layout.mount.display().to_string();
        let drive = Some(drive_row(self.node, label, new, capacity));
        let command = command::Kind::AddDrive(AddDrive { drive });
        // Here before it is on the map, as above.
        if let outcome::Kind::Refused(refused) = self.metadata.propose_control(command).await? {
            self.drives.let_go(new);
            let class = ErrorClass::PreconditionFailed;
            return Err(refuse(class, "Refused", refused.detail));
        }
        self.drives.watch(&layout);
        remember(BootstrapRecord::of_this_user().as_ref(), &[layout.mount], self.cluster);
        tracing::info!(%new, %path, "drive added");
        Ok(new)
    }
}

fn check_lost(drive: &Drive) -> Result<(), AdminError> {
    use control::DriveState as State;
    if matches!(drive.state, State::DriveDown | State::DriveFailed) {
        return Ok(());
    }
    let state = super::state_name(drive.state);
    Err(refuse(
        ErrorClass::PreconditionFailed,
        "DriveInUse",
        format!("drive {} at {} is not lost: it is {state}", drive.id, drive.label),
    ))
}

/// A drive that is there and well is what was asked for.
fn told_again(known: &Drive, layout: &Layout) -> Result<DriveId, AdminError> {
    let is_same = Path::new(&known.label) == layout.mount;
    if is_same && known.state == control::DriveState::DriveOk {
        return Ok(known.id);
    }
    let state = super::state_name(known.state);
    let id = known.id;
    let path = &known.label;
    let message = format!("drive {id} belongs at {path}, and is {state}");
    Err(refuse(ErrorClass::AlreadyExists, "DriveExists", message).with_remedy(
        "use another path, or replace a lost drive with `lakeport admin drive replace ALIAS DRIVE`",
    ))
}

pub(crate) fn internal(layout: &Layout, error: &anyhow::Error) -> AdminError {
    let path = layout.mount.display();
    let message = format!("{path}: {error:#}");
    let failed = refuse(ErrorClass::Internal, "FormatFailed", message);
    if is_denied(error) {
        // A file system that was just made belongs to root.
        failed.with_remedy("`chown` the directory to the user that runs the server")
    } else {
        failed
    }
}

fn is_denied(error: &anyhow::Error) -> bool {
    let causes = error.chain();
    let mut causes = causes.filter_map(|cause| cause.downcast_ref::<std::io::Error>());
    causes.any(|cause| cause.kind() == std::io::ErrorKind::PermissionDenied)
}

impl Replacer {
    /// The drive of this node that has a path already, or lies above or below it.
    pub(crate) fn drive_at(
        &self,
        layout: &Layout,
        view: &ControlView,
    ) -> Result<Option<Drive>, AdminError> {
        let map = view.map()?;
        let drives = map.iter().flat_map(|map| map.drives.values());
        let mut own = drives.filter(|drive| drive.node == self.node && !drive.is_gone());
        let found = own.find(|drive| {
            let mount = Path::new(&drive.label);
            mount.starts_with(&layout.mount) || layout.mount.starts_with(mount)
        });
        Ok(found.cloned())
    }

    /// Makes what is at a path a drive that serves, and returns its id. One that an earlier attempt
    /// formatted, and then was cut off, is taken as it is.
    async fn take_place(&self, layout: &Layout, view: &ControlView) -> Result<DriveId, AdminError> {
        let occupancy = layout.occupancy().map_err(|e| {
            refuse(
                ErrorClass::InvalidInput,
                "DriveUnreadable",
                format!("{}: {e}", layout.mount.display()),
            )
        })?;
        let is_empty =
            matches!(occupancy, Occupancy::Empty | Occupancy::Missing | Occupancy::Unfinished);
        if !is_empty && self.drives.at(layout).is_none() && occupancy == Occupancy::Ours {
            let known = view.map()?.map(|map| map.drives.clone()).unwrap_or_default();
            let opened = self.drives.open_if(layout, |id| !known.contains_key(&id));
            if let Ok(Some(spare)) = opened.await {
                self.finish(layout, spare).await?;
                return Ok(spare);
            }
        }
        self.check_location(layout, is_empty)?;
        let new = DriveId(Uuid::from_bytes(self.random.uuid_bytes()));
        let made = self.make(layout, new).await;
        made.map_err(|e| internal(layout, &e))?;
        let opened = self.drives.open(layout).await;
        opened.map_err(|e| internal(layout, &e))?;
        self.finish(layout, new).await?;
        Ok(new)
    }

    async fn make(&self, layout: &Layout, drive: DriveId) -> anyhow::Result<()> {
        layout.begin_making()?;
        self.opener.format(layout, self.cluster, drive).await?;
        layout.end_making()
    }

    /// What a drive of ours has beside its shards.
    pub(crate) async fn finish(&self, layout: &Layout, drive: DriveId) -> Result<(), AdminError> {
        let made = write_sealing_key(&layout.node(), &self.sealing_key);
        made.map_err(|e| internal(layout, &e))?;
        let opened = self.drives.shards().drive(drive);
        let Some(opened) = opened else {
            return Err(internal(layout, &anyhow::anyhow!("it went away")));
        };
        opened.ready().await.map_err(|e| {
            let text = format!("{}: {e}", layout.mount.display());
            refuse(e.class(), "DriveFailed", text)
        })
    }

    fn check_location(&self, layout: &Layout, is_empty: bool) -> Result<(), AdminError> {
        let path = layout.mount.display();
        if layout.has_minio_data() {
            let message = format!("{path} is a MinIO drive (it contains .minio.sys)");
            let refused = refuse(ErrorClass::PreconditionFailed, "DriveNotEmpty", message);
            return Err(refused.with_remedy("mount an empty drive there"));
        }
        if !is_empty {
            return Err(refuse(
                ErrorClass::PreconditionFailed,
                "DriveNotEmpty",
                format!("{path} is not empty"),
            )
            .with_remedy("mount an empty drive there; for a drive of a dead node use `lakeport admin drive attach`"));
        }
        self.check_mounted(layout)
    }

    pub(crate) fn check_mounted(&self, layout: &Layout) -> Result<(), AdminError> {
        let path = layout.mount.display();
        let is_mount = lakeport_uring::is_mount_point(&layout.mount).unwrap_or(false);
        if !is_mount && !self.allow_folders {
            return Err(refuse(
                ErrorClass::PreconditionFailed,
                "DriveNotMounted",
                format!("{path} is not a mount point"),
            )
            .with_remedy("mount the new drive there"));
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_folder_of_somebody_else_is_told_from_other_trouble() {
        let denied = std::io::Error::from(std::io::ErrorKind::PermissionDenied);
        assert!(is_denied(&anyhow::Error::new(denied).context("/mnt/d4")));
        assert!(!is_denied(&anyhow::anyhow!("it went away")));
    }
}
