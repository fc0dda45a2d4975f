//! Formats empty drives as the drives that a node had in a backup, so that the backup can be restored onto them.
//!
//! They get the IDs of the lost drives. The cluster map then fits as it is, and every shard is simply missing.

use super::import;
use crate::args::IoChoice;
use crate::expand::expand_all;
use crate::layout::{Layout, Occupancy};
use crate::store::Opener;
use lakeport_backup::restore::{LockReplay, NewDrives, Request, drives_of_node};
use lakeport_backup::{Error, Reader};
use lakeport_env::SystemRandom;
use lakeport_metadata::control::{FEATURE_LEVEL, OfflineControl};
use lakeport_types::{ClusterId, DriveId};
use std::sync::Arc;

pub(super) async fn format(request: &Request, node: Option<u64>) -> Result<NewDrives, Error> {
    let id = match &request.id {
        Some(id) => id.clone(),
        None => request.repository.latest_of_only_store().await?,
    };
    let mut reader = Reader::open(&request.repository, &id, &request.key).await?;
    let cluster = reader.summary().cluster;
    let level = reader.summary().feature_level;
    if level > FEATURE_LEVEL {
        let message = format!("backup {id} is of a later version");
        return Err(Error::refused(message, "restore it with the version that made it"));
    }
    let mut control = OfflineControl::default();
    let mut locks = LockReplay::default();
    let rows = import::validate(&mut reader, &mut control, &mut locks).await?;
    let paths =
        expand_all(&request.node.drives).map_err(|error| Error::Invalid(format!("{error:#}")))?;
    let paths = paths.iter().map(std::path::absolute);
    let paths = paths.collect::<Result<Vec<_>, _>>().map_err(Error::failed)?;
    let found = drives_of_node(id, &rows, node, paths)?;
    let opener = Opener::new(IoChoice::Auto, Arc::new(SystemRandom));
    let mut empty = Vec::new();
    for (path, drive) in &found.drives {
        let layout = Layout::new(path);
        if needs_format(&opener, &layout, cluster, *drive).await? {
            empty.push((layout, *drive));
        }
    }
    if request.apply && !empty.is_empty() {
        crate::start::raise_file_limit();
        crate::private::restrict_new_files();
        for (layout, drive) in empty {
            let made = async {
                layout.begin_making()?;
                opener.format(&layout, cluster, drive).await?;
                layout.end_making()
            };
            let made: anyhow::Result<()> = made.await;
            made.map_err(|error| Error::failed(format!("{}: {error:#}", layout.mount.display())))?;
        }
    }
    Ok(found)
}

/// False for a drive that an earlier attempt has formatted.
async fn needs_format(
    opener: &Opener,
    layout: &Layout,
    cluster: ClusterId,
    drive: DriveId,
) -> Result<bool, Error> {
    let path = layout.mount.display().to_string();
    let occupancy = layout.occupancy();
    match occupancy.map_err(|error| Error::failed(format!("{path}: {error}")))? {
        Occupancy::Empty | Occupancy::Missing | Occupancy::Unfinished
            if !layout.has_minio_data() =>
        {
            return Ok(true);
        }
        Occupancy::Ours => {
            let identity = opener.identify(layout).await;
            if identity.is_ok_and(|found| found.cluster == cluster && found.drive == drive) {
                return Ok(false);
            }
        }
        _ => {}
    }
    Err(Error::refused(
        format!("{path} is not empty"),
        "pass empty drives; if drives of the store survive, restore onto them without --new-drives",
    ))
}
