//! Which disks and which file system a directory is on. Reads only `/proc`, `/sys` and `/dev`, so a drive that hangs does
//! not block it.

use lakeport_diagnostics::{Advice, Warning};
use lakeport_drive::Hardware;
use lakeport_metadata::control::ClusterMap;
use lakeport_shard::DriveStatus;
use rustix::fs::{major, minor};
use std::collections::{BTreeMap, BTreeSet};
use std::os::unix::fs::{FileTypeExt, MetadataExt};
use std::path::Path;
use std::sync::LazyLock;

/// Stacked block devices, such as LVM on LUKS on RAID, are not this deep.
const DEPTH_MAX: usize = 16;

/// Equal for all processes and containers on one running kernel, as device numbers and names are.
static HOST: LazyLock<String> = LazyLock::new(|| {
    let read = |name| std::fs::read_to_string(Path::new("/proc/sys/kernel").join(name));
    match read("random/boot_id") {
        Ok(id) => id.chars().filter(char::is_ascii_hexdigit).take(12).collect(),
        Err(_) => read("hostname").unwrap_or_default().trim().to_owned(),
    }
});

/// What the file system with this `st_dev` is stored on.
pub(crate) fn of_device(device: u64) -> Hardware {
    let mounts = std::fs::read_to_string("/proc/self/mountinfo").unwrap_or_default();
    resolve(&HOST, Path::new("/sys/dev/block"), &mounts, &numbers(device))
}

/// The disks under these directories. Blocks.
pub(crate) fn disks_of(dirs: &[std::path::PathBuf]) -> Vec<String> {
    let found = dirs.iter().filter_map(|dir| std::fs::metadata(dir).ok());
    // A copy on several disks is lost with any one of them.
    let first = found.filter_map(|dir| of_device(dir.dev()).disks.into_iter().next());
    first.collect::<BTreeSet<_>>().into_iter().collect()
}

/// A warning if some of these drives share a disk.
pub(crate) fn sharing_warning(drives: &[DriveStatus]) -> Option<Warning> {
    let known: Vec<_> = drives.iter().filter_map(|d| d.hardware.as_ref()).collect();
    let disks: Vec<&String> = known.iter().flat_map(|drive| &drive.disks).collect();
    let n_distinct = disks.iter().collect::<BTreeSet<_>>().len();
    let n = known.len();
    if n_distinct == disks.len() {
        return None;
    }
    let text = match n_distinct {
        1 => format!("{n} drives are on the same disk, so they survive no disk failure"),
        _ => format!("{n} drives are on {n_distinct} disks; drives on one disk fail together"),
    };
    Some(Warning::new(Advice::SharedDisk, text))
}

/// A notice if new stripes span flash and hard disks.
pub(crate) fn mixed_media_notice(drives: &[DriveStatus], map: &ClusterMap) -> Option<Warning> {
    let medium =
        |status: &DriveStatus| Some((status.drive, status.hardware.as_ref()?.is_rotational?));
    let media: BTreeMap<_, _> = drives.iter().filter_map(medium).collect();
    map.placement_groups.values().filter(|group| group.open).find_map(|group| {
        let [flash, disk] = [false, true].map(|is_rotational| {
            let found = group.positions.iter().find(|at| media.get(&at.drive) == Some(&is_rotational));
            let drive = map.drives.get(&found?.drive)?;
            Some(format!("{} of node {}", drive.label, drive.node))
        });
        let text = format!(
            "flash ({}) and hard disks ({}) share stripes, so the disks are bypassed as slow and objects lack shards until \
             they are healed: drain the flash drives, and use them for --meta-dir and --local-copies-dir",
            flash?, disk?
        );
        Some(Warning::new(Advice::SlowHardware, text))
    })
}

fn numbers(device: u64) -> String {
    format!("{}:{}", major(device), minor(device))
}

fn resolve(host: &str, sys: &Path, mounts: &str, device: &str) -> Hardware {
    let name = if sys.join(device).exists() {
        device.to_owned()
    } else {
        source_of(mounts, device).unwrap_or_else(|| device.to_owned())
    };
    let mut disks = BTreeSet::new();
    add_disks(&sys.join(&name), DEPTH_MAX, &mut disks);
    if disks.is_empty() {
        disks.insert(name.clone());
    }
    // A partition has the queue of its disk.
    let rotational = ["queue/rotational", "../queue/rotational"]
        .map(|file| std::fs::read(sys.join(&name).join(file)));
    Hardware {
        is_rotational: rotational.into_iter().flatten().next().map(|flag| flag.starts_with(b"1")),
        file_system: format!("{host}/{name}"),
        disks: disks.iter().map(|disk| format!("{host}/{disk}")).collect(),
        metadata_disks: Vec::new(),
    }
}

/// For file systems with device numbers of their own: the block device of Btrfs, or the pool of ZFS.
fn source_of(mounts: &str, device: &str) -> Option<String> {
    let mut lines = mounts.lines();
    let line = lines.find(|line| line.split(' ').nth(2) == Some(device))?;
    let mut fields = line.split_once(" - ")?.1.split(' ');
    match (fields.next()?, fields.next()?) {
        ("zfs", dataset) => Some(format!("zfs:{}", dataset.split('/').next()?)),
        (_, source) if source.starts_with("/dev/") => match std::fs::metadata(source) {
            Ok(node) if node.file_type().is_block_device() => Some(numbers(node.rdev())),
            _ => Some(source.trim_start_matches('/').to_owned()),
        },
        _ => None,
    }
}

/// Adds the whole disks under a block device's directory in sysfs.
fn add_disks(device: &Path, depth: usize, disks: &mut BTreeSet<String>) {
    let Ok(mut device) = device.canonicalize() else {
        return;
    };
    if device.join("partition").exists() {
        device.pop();
    }
    let lower = std::fs::read_dir(device.join("slaves"));
    let lower: Vec<_> = lower.into_iter().flatten().flatten().collect();
    if lower.is_empty() || depth == 0 {
        disks.extend(device.file_name().map(|n| n.to_string_lossy().into_owned()));
        return;
    }
    for entry in lower {
        add_disks(&entry.path(), depth - 1, disks);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::os::unix::fs::symlink;

    #[test]
    fn partitions_and_volumes_count_as_their_disks() {
        let home = tempfile::tempdir().unwrap();
        let sys = home.path().join("block");
        let devices = home.path().join("devices");
        std::fs::create_dir(&sys).unwrap();
        for (number, name) in [
            ("8:1", "sda/sda1"),
            ("8:2", "sda/sda2"),
            ("8:16", "sdb"),
            ("7:0", "loop0"),
            ("253:0", "dm-0"),
        ] {
            let dir = devices.join(name);
            std::fs::create_dir_all(dir.join("slaves")).unwrap();
            if name.contains('/') {
                std::fs::write(dir.join("partition"), "1").unwrap();
            }
            symlink(dir, sys.join(number)).unwrap();
        }
        symlink(devices.join("sda/sda2"), devices.join("dm-0/slaves/sda2")).unwrap();
        symlink(devices.join("sdb"), devices.join("dm-0/slaves/sdb")).unwrap();
        let mounts = "30 1 0:41 / /a rw - zfs tank/a rw\n31 1 0:42 / /b rw - tmpfs tmpfs rw\n";
        let check = |device, file_system: &str, disks: &[&str]| {
            let found = resolve("h", &sys, mounts, device);
            assert_eq!(found.file_system, file_system);
            assert_eq!(found.disks, disks);
        };
        check("8:1", "h/8:1", &["h/sda"]);
        check("8:2", "h/8:2", &["h/sda"]);
        check("7:0", "h/7:0", &["h/loop0"]);
        check("253:0", "h/253:0", &["h/sda", "h/sdb"]);
        check("0:41", "h/zfs:tank", &["h/zfs:tank"]);
        check("0:42", "h/0:42", &["h/0:42"]);
    }
}
