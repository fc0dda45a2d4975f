//! Which `--meta-dir` copies fail together, or with a drive.

use crate::layout::Layout;
use lakeport_types::DriveId;
use std::collections::BTreeSet;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

/// The distinct drives that these directories are on, and the number of other devices. Where plain folders count as
/// drives, every directory outside of them counts as a device. Blocks.
pub(super) fn devices_of(
    dirs: &[PathBuf],
    drives: &[(DriveId, Layout)],
    folders_are_drives: bool,
) -> (BTreeSet<DriveId>, usize) {
    let device = |path: &Path| std::fs::metadata(path).ok().map(|found| found.dev());
    let mut on_drives = BTreeSet::new();
    let mut others = BTreeSet::new();
    for dir in dirs.iter().filter_map(|dir| dir.canonicalize().ok()) {
        let holds = |(_, layout): &&(DriveId, Layout)| {
            let is_inside = layout.mount.canonicalize().is_ok_and(|m| dir.starts_with(m));
            device(&layout.mount) == device(&dir) && (is_inside || !folders_are_drives)
        };
        match drives.iter().find(holds) {
            Some((drive, _)) => on_drives.insert(*drive),
            None => others.insert((device(&dir), folders_are_drives.then_some(dir))),
        };
    }
    (on_drives, others.len())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn directories_that_fail_together_count_once() {
        let home = tempfile::tempdir().unwrap();
        let dirs = ["d1/a", "d1/b", "m1", "m2"].map(|name| home.path().join(name));
        for dir in &dirs {
            std::fs::create_dir_all(dir).unwrap();
        }
        let id = DriveId(uuid::Uuid::from_u128(1));
        let drives = [(id, Layout::new(home.path().join("d1")))];
        assert_eq!(devices_of(&dirs, &drives, true), ([id].into(), 2));
        assert_eq!(devices_of(&dirs, &drives, false), ([id].into(), 0));
        assert_eq!(devices_of(&dirs, &[], false), ([].into(), 1));
        let missing = [home.path().join("missing")];
        assert_eq!(devices_of(&missing, &drives, true), ([].into(), 0));
    }
}
