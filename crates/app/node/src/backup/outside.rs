//! Finds out whether a backup location is a part of this store, whatever it is called.

use super::Backups;
use lakeport_backup::{BackupId, Error, Location, Repository};
use lakeport_metadata::control::ClusterMap;
use lakeport_object::GetRequest;
use lakeport_proto::control::DriveState;
use lakeport_types::{BucketName, ErrorClass, HasClass, ObjectKey};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::time::Duration;

/// How long a drive or the location may take to identify its folders.
const STAT_TIME_MAX: Duration = Duration::from_mins(1);

fn inside(location: &Location) -> Error {
    Error::refused(
        format!("{location} is part of this store, and would be lost with it"),
        "choose a folder on another drive, or another S3 endpoint",
    )
}

impl Backups {
    /// Checks that a location is outside the store, and that this node can use it.
    pub(super) async fn probe(&self, location: &Location, map: &ClusterMap) -> Result<(), Error> {
        match location {
            Location::Folder { path } => {
                let mut drives = map.drives.values().filter(|drive| !drive.is_gone());
                if drives.any(|drive| path.starts_with(&drive.label)) {
                    return Err(inside(location));
                }
                self.check_folder(location, map, true).await?;
                let made = tokio::fs::create_dir_all(path).await;
                made.map_err(|error| Error::Location {
                    location: location.to_string(),
                    cause: error.to_string(),
                })?;
            }
            Location::S3 { endpoint, .. } => {
                if map.nodes.values().any(|node| node.api_address == *endpoint) {
                    return Err(inside(location));
                }
            }
        }
        let id = BackupId::new(self.node.cluster(), self.clock.wall(), self.random.as_ref());
        let repository = self.open(location).await?;
        repository.write_probe(&id).await?;
        let checked = self.check_written(&repository, location, &id).await;
        checked.and(repository.remove(&id).await)
    }

    /// Refuses a folder in a drive or a metadata directory of this node. With `by_device`, also one elsewhere on a
    /// drive's file system.
    pub(super) async fn check_folder(
        &self,
        location: &Location,
        map: &ClusterMap,
        by_device: bool,
    ) -> Result<(), Error> {
        let Location::Folder { path } = location else {
            return Ok(());
        };
        let own: Vec<PathBuf> = map
            .drives
            .values()
            .filter(|drive| drive.node == self.node.node())
            .filter(|drive| matches!(drive.state, DriveState::DriveOk | DriveState::DriveDraining))
            .map(|drive| PathBuf::from(&drive.label))
            .chain(self.meta_dirs.iter().cloned())
            .collect();
        let path = path.clone();
        let check = tokio::task::spawn_blocking(move || is_within(&path, &own, by_device));
        let checked = tokio::time::timeout(STAT_TIME_MAX, check).await;
        let checked = checked
            .map_err(|_| Error::failed(format!("{location} or a drive does not respond")))?;
        if checked.map_err(Error::failed)? { Err(inside(location)) } else { Ok(()) }
    }

    /// Refuses an S3 location if the first part of backup `id`, which was written there, has arrived in this store.
    pub(super) async fn check_written(
        &self,
        repository: &Repository,
        location: &Location,
        id: &BackupId,
    ) -> Result<(), Error> {
        let Location::S3 { endpoint, bucket, .. } = location else {
            return Ok(());
        };
        for (bucket, key) in places(endpoint, bucket, &repository.first_key(id)) {
            let (Ok(bucket), Ok(key)) = (BucketName::new(bucket), ObjectKey::new(key)) else {
                continue;
            };
            let found = match self.engine.bucket(&bucket).await {
                Ok(bucket) => self.engine.head(&GetRequest::new(&bucket, key)).await.map(drop),
                Err(error) => Err(error),
            };
            match found {
                Ok(()) => return Err(inside(location)),
                Err(error) if error.class() == ErrorClass::NotFound => {}
                Err(error) => {
                    return Err(Error::failed(format!(
                        "can't tell whether {location} is this store: {error}"
                    )));
                }
            }
        }
        Ok(())
    }
}

/// The buckets and keys that a path-style request can reach: the start of its host may name a bucket too.
fn places(endpoint: &str, bucket: &str, key: &str) -> Vec<(String, String)> {
    let host = endpoint.split_once("://").map_or(endpoint, |(_, host)| host);
    let dots = host.match_indices('.');
    let hosted = dots.map(|(at, _)| (host[..at].to_owned(), format!("{bucket}/{key}")));
    hosted.chain([(bucket.to_owned(), key.to_owned())]).collect()
}

/// Compares devices and inodes, so that links and second mounts hide nothing. `path` need not exist. It blocks.
fn is_within(path: &Path, dirs: &[PathBuf], by_device: bool) -> bool {
    let identify = |path: &Path| std::fs::metadata(path).ok().map(|m| (m.dev(), m.ino()));
    let real = path.ancestors().find_map(|above| above.canonicalize().ok());
    let real = real.unwrap_or_default();
    let above: Vec<(u64, u64)> = real.ancestors().filter_map(identify).collect();
    dirs.iter().any(|dir| {
        let Some(own) = identify(dir) else {
            return false;
        };
        // A plain folder shares its file system with others by the operator's choice.
        let is_mounted = identify(&dir.join("..")).is_some_and(|parent| parent.0 != own.0);
        let is_on_device = above.first().is_some_and(|folder| folder.0 == own.0);
        above.contains(&own) || (by_device && is_mounted && is_on_device)
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn links_do_not_hide_a_drive() {
        let home = tempfile::tempdir().unwrap();
        let at = |name: &str| home.path().join(name);
        std::fs::create_dir_all(at("d1/sub")).unwrap();
        std::os::unix::fs::symlink(at("d1/sub"), at("into")).unwrap();
        std::os::unix::fs::symlink(at("d1"), at("drive")).unwrap();
        for drives in [[at("d1")], [at("drive")]] {
            for path in ["d1", "d1/new/backups", "into", "into/new", "drive/new"] {
                assert!(is_within(&at(path), &drives, true), "{path}");
            }
            assert!(!is_within(&at("d10/backups"), &drives, true));
        }
    }

    #[test]
    fn a_host_may_name_the_bucket() {
        let found = places("http://lake.localhost:9000", "b", "k");
        let found: Vec<_> = found.iter().map(|(b, k)| (&b[..], &k[..])).collect();
        assert_eq!(found, [("lake", "b/k"), ("b", "k")]);
    }
}
