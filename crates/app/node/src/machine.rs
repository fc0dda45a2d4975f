//! What the machine, and the control group of this process, allow it to use.

use rustix::process::{Resource, getrlimit};
use std::fs::read_to_string;
use std::num::NonZero;
use std::path::{Path, PathBuf};

/// Assumed where `/proc` is not mounted.
const FALLBACK_MEMORY_BYTES: u64 = 4 << 30;

#[derive(Clone, Copy, Debug)]
pub(crate) struct Machine {
    pub(crate) memory_bytes: u64,
    pub(crate) cpus: usize,
    pub(crate) open_files: u64,
}

impl Machine {
    pub(crate) fn detect() -> Self {
        Self {
            memory_bytes: memory_bytes(Path::new("/")),
            // Takes the CPU affinity and the quota of cgroup v1 and v2 into account.
            cpus: std::thread::available_parallelism().map_or(1, NonZero::get),
            open_files: getrlimit(Resource::Nofile).current.unwrap_or(u64::MAX),
        }
    }
}

/// The lowest of the physical memory and the limits of the process's cgroup and its ancestors.
fn memory_bytes(root: &Path) -> u64 {
    let read = |path| read_to_string(root.join(path)).unwrap_or_default();
    let physical = read("proc/meminfo").lines().find_map(|line| {
        let kib = line.strip_prefix("MemTotal:")?.trim().strip_suffix("kB")?;
        kib.trim().parse::<u64>().ok()?.checked_mul(1024)
    });
    let groups = read("proc/self/cgroup");
    let mounts = read("proc/self/mountinfo");
    let files = mounts.lines().filter_map(|mount| limit_files(mount, &groups));
    // No limit is written as "max" in v2, and as a huge number in v1.
    let limits = files.flatten().filter_map(|file| {
        let text = read_to_string(root.join(file.strip_prefix("/").ok()?)).ok()?;
        text.trim().parse::<u64>().ok()
    });
    limits.fold(physical.unwrap_or(FALLBACK_MEMORY_BYTES), u64::min)
}

/// The files that may limit this process's memory, if a line of `mountinfo` is a cgroup hierarchy that has some.
fn limit_files(mount: &str, groups: &str) -> Option<Vec<PathBuf>> {
    let (place, file_system) = mount.split_once(" - ")?;
    let mut place = place.split(' ').skip(3);
    let mounted_group = place.next()?;
    let mount_point = Path::new(place.next()?);
    let mut file_system = file_system.split(' ');
    let (controller, names) = match (file_system.next()?, file_system.nth(1)?) {
        ("cgroup2", _) => ("", &["memory.max", "memory.high"][..]),
        ("cgroup", options) if options.split(',').any(|option| option == "memory") => {
            ("memory", &["memory.limit_in_bytes"][..])
        }
        _ => return None,
    };
    let group = groups.lines().find_map(|line| {
        let (controllers, group) = line.split_once(':')?.1.split_once(':')?;
        let mut controllers = controllers.split(',');
        controllers.any(|name| name == controller).then_some(group)
    })?;
    // A container usually has only its own part of the hierarchy mounted.
    let below = Path::new(group).strip_prefix(mounted_group);
    let folders = below.unwrap_or(Path::new("")).ancestors();
    let files = folders.flat_map(|folder| {
        let folder = mount_point.join(folder);
        names.iter().map(move |name| folder.join(name))
    });
    Some(files.collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    const V2: &str =
        "30 24 0:26 / /sys/fs/cgroup rw,nosuid shared:4 - cgroup2 cgroup2 rw,nsdelegate";

    fn memory_with(mounts: &str, groups: &str, limits: &[(&str, &str)]) -> u64 {
        let root = tempfile::tempdir().unwrap();
        let write = |path: &str, text: &str| {
            let path = root.path().join(path);
            std::fs::create_dir_all(path.parent().unwrap()).unwrap();
            std::fs::write(path, format!("{text}\n")).unwrap();
        };
        write("proc/meminfo", "MemTotal:       1000 kB\nMemFree: 5 kB");
        write("proc/self/mountinfo", mounts);
        write("proc/self/cgroup", groups);
        for (path, text) in limits {
            write(&format!("sys/fs/cgroup/{path}"), text);
        }
        memory_bytes(root.path())
    }

    #[test]
    fn the_lowest_limit_of_a_v2_group_and_its_ancestors_counts() {
        let memory =
            |limits: &[(&str, &str)]| memory_with(V2, "0::/system.slice/lakeport.service", limits);
        let own = "system.slice/lakeport.service/memory.max";
        assert_eq!(memory(&[(own, "max")]), 1_024_000);
        let limits = [(own, "9000"), ("other.slice/memory.max", "1")];
        assert_eq!(memory(&limits), 9_000);
        let limits = [(own, "9000"), ("system.slice/memory.high", "7000")];
        assert_eq!(memory(&limits), 7_000);
    }

    #[test]
    fn a_container_sees_its_group_at_the_mount_point() {
        assert_eq!(memory_with(V2, "0::/", &[("memory.max", "5000")]), 5_000);
        let mounts = "40 30 0:35 /docker/abc /sys/fs/cgroup/cpu ro - cgroup cgroup rw,cpu,cpuacct\n\
                      41 30 0:36 /docker/abc /sys/fs/cgroup/memory ro - cgroup cgroup rw,memory";
        let groups = "5:cpu,cpuacct:/docker/abc\n4:memory:/docker/abc\n0::/";
        let v1 = |limit| memory_with(mounts, groups, &[("memory/memory.limit_in_bytes", limit)]);
        assert_eq!(v1("6000"), 6_000);
        assert_eq!(v1("9223372036854771712"), 1_024_000);
    }
}
