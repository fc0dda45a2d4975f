//! Looks at the drives before anything is opened, and decides: found a store, or open one.
//!
//! A bootstrap that was broken off is begun again over the same drives: see [`super::bootstrap`].
//! Otherwise a store is bootstrapped only when *every* listed drive is there, empty, and a mount point of its own
//! (or folders are allowed), and when no record says that these paths held a store before. As soon
//! as one of them is a drive of a store, nothing is formatted: the others are drives that are
//! missing, to be replaced by an operator. A drive that fails or hangs is never taken for an empty one.

use crate::bootstrap::Bootstrap;
use crate::bootstrapped::BootstrapRecord;
use crate::layout::{Layout, Occupancy};
use anyhow::{Result, anyhow, bail};
use lakeport_diagnostics::{Advice, Warning};
use lakeport_env::{DriveCall, wait_for_drives};
use std::collections::BTreeMap;
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::PathBuf;

#[derive(Debug)]
pub(crate) enum Plan {
    /// All drives are new.
    Found {
        layouts: Vec<Layout>,
        /// The bootstrap over them that was broken off.
        begun: Option<Bootstrap>,
    },
    /// There is a store. Drives that are not part of it now are listed with what is in their place.
    Open {
        /// Drives that hold something of ours.
        present: Vec<Layout>,
        /// Paths without, or that can't be read.
        absent: Vec<(Layout, io::Result<Occupancy>)>,
    },
}

pub(crate) struct Caution<'a> {
    /// Plain folders are taken for drives.
    pub(crate) allow_folders: bool,
    /// The operator says that what these paths held is gone for good.
    pub(crate) initialize_new: bool,
    /// Directories for the metadata, where they are named.
    pub(crate) meta_dirs: &'a [PathBuf],
    /// What this machine remembers.
    pub(crate) bootstrapped: Option<&'a BootstrapRecord>,
}

/// Looks at all paths in parallel. Blocks.
pub(crate) fn survey(paths: &[String], caution: &Caution<'_>) -> Result<Plan> {
    let calls = paths.iter().map(|path| {
        let layout = Layout::new(path);
        DriveCall::start(path, move || -> io::Result<Occupancy> {
            let occupancy = layout.occupancy()?;
            if occupancy == Occupancy::Ours {
                layout.probe();
            }
            Ok(occupancy)
        })
    });
    let found = wait_for_drives(calls).into_iter();
    let found = found.map(|found| found.and_then(|found| found));
    let found: Vec<_> = paths.iter().map(Layout::new).zip(found).collect();
    if found.iter().any(|(_, o)| matches!(o, Ok(Occupancy::Ours))) {
        let (present, absent): (Vec<_>, Vec<_>) = found
            .into_iter()
            .partition(|(_, o)| matches!(o, Ok(Occupancy::Ours | Occupancy::Begun)));
        let present = present.into_iter().map(|(layout, _)| layout).collect();
        return Ok(Plan::Open { present, absent });
    }
    let mut looked = Vec::new();
    for (layout, occupancy) in found {
        let occupancy = occupancy.map_err(|error| {
            anyhow!(
                "{} can't be read: {error}\n  fix: repair or remount it. No other drive holds a store, and a new one is \
                 created only when all drives are known to be empty",
                layout.mount.display()
            )
        })?;
        looked.push((layout, occupancy));
    }
    check_bootstrap(&looked, caution)?;
    let layouts: Vec<Layout> = looked.into_iter().map(|(layout, _)| layout).collect();
    let begun = begun_over(&layouts, caution)?;
    Ok(Plan::Found { layouts, begun })
}

/// The bootstrap that was broken off over exactly these drives, if there is one.
fn begun_over(layouts: &[Layout], caution: &Caution<'_>) -> Result<Option<Bootstrap>> {
    let mounts: Vec<PathBuf> = layouts.iter().map(|l| l.mount.clone()).collect();
    let mut begun: Option<Bootstrap> = None;
    for layout in layouts {
        let Some(here) = Bootstrap::read(layout)? else {
            continue;
        };
        here.check_same_places(&Bootstrap::new(here.cluster, &mounts, caution.meta_dirs)?)?;
        if begun.as_ref().is_some_and(|b| b.cluster != here.cluster) {
            bail!(
                "{} belongs to a different interrupted bootstrap than the other drives\n  fix: empty the drives if \
                 they never held data",
                layout.mount.display()
            );
        }
        begun = Some(here);
    }
    Ok(begun)
}

fn check_bootstrap(looked: &[(Layout, Occupancy)], caution: &Caution<'_>) -> Result<()> {
    let paths: Vec<PathBuf> = looked.iter().map(|(layout, _)| layout.mount.clone()).collect();
    if let Some(bootstrapped) = caution.bootstrapped
        && !caution.initialize_new
        && let Some((path, cluster)) = bootstrapped.find(&paths)?
    {
        bail!(
            "{} held the store {cluster} and is empty now: is it unmounted?\n  fix: mount the \
             drives and start again; if the store is really gone, start once with --force-init",
            path.display()
        );
    }
    for (layout, occupancy) in looked {
        let path = layout.mount.display();
        check_minio(layout, *occupancy, caution.initialize_new)?;
        match occupancy {
            Occupancy::Foreign => bail!(
                "{path} is not empty: a new store needs empty drives\n  fix: use an empty directory"
            ),
            Occupancy::Missing if !caution.allow_folders => bail!(
                "{path} does not exist\n  fix: mount a drive there, or pass --allow-folders to use a \
                 plain directory"
            ),
            _ => {}
        }
        let is_drive = *occupancy != Occupancy::Missing
            && lakeport_uring::is_mount_point(&layout.mount).unwrap_or(false);
        if !is_drive && !caution.allow_folders {
            bail!(
                "{path} is not a mount point: its drive may be unmounted, and data would fill the system \
                 disk\n  fix: mount a drive there, or pass --allow-folders"
            );
        }
    }
    if !caution.allow_folders
        && let Some((one, other)) = on_one_drive(&paths)?
    {
        let text = format!(
            "{} and {} are on the same device, and fail together",
            one.display(),
            other.display()
        );
        tracing::warn!("{}", Warning::new(Advice::SharedDisk, text));
    }
    Ok(())
}

/// A MinIO drive would become an empty store, which looks as if its data were gone.
fn check_minio(layout: &Layout, occupancy: Occupancy, is_forced: bool) -> Result<()> {
    if !layout.has_minio_data() {
        return Ok(());
    }
    let path = layout.mount.display();
    let has_buckets = occupancy == Occupancy::Foreign;
    if has_buckets || !is_forced {
        let or_force = if has_buckets {
            ""
        } else {
            "; or pass --force-init to create an empty store beside it"
        };
        bail!(
            "{path} is a MinIO drive (it contains .minio.sys), and Lakeport can't read MinIO's format\n  fix: use \
             empty directories and copy the objects over S3, for example with `mc mirror` or `rclone`{or_force}"
        );
    }
    tracing::info!(
        "{path} contains .minio.sys: creating an empty store beside it; MinIO's data is not imported"
    );
    Ok(())
}

/// Two of these paths that one drive is mounted at.
fn on_one_drive(paths: &[PathBuf]) -> std::io::Result<Option<(&PathBuf, &PathBuf)>> {
    let mut known = BTreeMap::new();
    for path in paths {
        if let Some(other) = known.insert(std::fs::metadata(path)?.dev(), path) {
            return Ok(Some((other, path)));
        }
    }
    Ok(None)
}

#[cfg(test)]
mod tests {
    use super::*;
    use lakeport_types::ClusterId;

    fn dirs(home: &std::path::Path, n: usize) -> Vec<String> {
        (1..=n).map(|i| home.join(format!("d{i}")).display().to_string()).collect()
    }

    fn caution(bootstrapped: &BootstrapRecord) -> Caution<'_> {
        Caution {
            meta_dirs: &[],
            allow_folders: true,
            initialize_new: false,
            bootstrapped: Some(bootstrapped),
        }
    }

    #[test]
    fn a_new_store_takes_new_drives_only() {
        let home = tempfile::tempdir().unwrap();
        let bootstrapped = BootstrapRecord::in_dir(&home.path().join("state"));
        let paths = dirs(home.path(), 2);
        assert!(
            matches!(survey(&paths, &caution(&bootstrapped)).unwrap(), Plan::Found { layouts, begun: None } if layouts.len() == 2)
        );
        let strict = Caution { allow_folders: false, ..caution(&bootstrapped) };
        assert!(survey(&paths, &strict).is_err());
        std::fs::create_dir_all(home.path().join("d1")).unwrap();
        std::fs::write(home.path().join("d1/photo.jpg"), "x").unwrap();
        assert!(survey(&paths, &caution(&bootstrapped)).is_err());
    }

    #[test]
    fn two_mounts_of_one_drive_are_seen() {
        let home = tempfile::tempdir().unwrap();
        let paths: Vec<PathBuf> = dirs(home.path(), 2).iter().map(PathBuf::from).collect();
        for path in &paths {
            std::fs::create_dir(path).unwrap();
        }
        assert_eq!(on_one_drive(&paths).unwrap(), Some((&paths[0], &paths[1])));
        let apart = [paths[0].clone(), PathBuf::from("/proc")];
        assert_eq!(on_one_drive(&apart).unwrap(), None);
    }

    #[test]
    fn one_drive_of_a_store_is_enough_to_format_nothing() {
        let home = tempfile::tempdir().unwrap();
        let bootstrapped = BootstrapRecord::in_dir(&home.path().join("state"));
        let paths = dirs(home.path(), 3);
        std::fs::create_dir_all(home.path().join("d2/lakeport/data")).unwrap();
        let Plan::Open { present, absent } = survey(&paths, &caution(&bootstrapped)).unwrap()
        else {
            panic!("a store was to be bootstrapped over a drive of another");
        };
        assert_eq!((present.len(), absent.len()), (1, 2));
    }

    #[test]
    fn an_unreadable_drive_is_absent_and_never_empty() {
        let home = tempfile::tempdir().unwrap();
        let bootstrapped = BootstrapRecord::in_dir(&home.path().join("state"));
        let forced = Caution { initialize_new: true, ..caution(&bootstrapped) };
        let paths = dirs(home.path(), 3);
        std::os::unix::fs::symlink("d3", &paths[2]).unwrap();
        let error = survey(&paths, &forced).unwrap_err().to_string();
        assert!(error.contains("d3 can't be read"), "{error}");
        std::fs::create_dir_all(home.path().join("d1/lakeport/data")).unwrap();
        let Plan::Open { present, absent } = survey(&paths, &forced).unwrap() else {
            panic!("a store was to be bootstrapped over an unreadable drive");
        };
        assert_eq!(present.len(), 1);
        assert!(matches!(absent[..], [(_, Ok(_)), (_, Err(_))]));
    }

    #[test]
    fn unmounted_drives_never_become_a_new_store() {
        let home = tempfile::tempdir().unwrap();
        let bootstrapped = BootstrapRecord::in_dir(&home.path().join("state"));
        let paths = dirs(home.path(), 2);
        let mounts: Vec<PathBuf> = paths.iter().map(PathBuf::from).collect();
        bootstrapped.remember(&mounts[1..], ClusterId(uuid::Uuid::from_u128(1))).unwrap();
        let error = survey(&paths, &caution(&bootstrapped)).unwrap_err().to_string();
        assert!(error.contains("unmounted"), "{error}");
        let sure = Caution { initialize_new: true, ..caution(&bootstrapped) };
        assert!(matches!(survey(&paths, &sure).unwrap(), Plan::Found { .. }));
    }
}
