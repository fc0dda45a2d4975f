use crate::ring::KernelRing;
use rustix::process::Resource;
use std::fs;
use std::io;

/// Why io_uring can't be used, in words that tell an operator what to change. The page
/// `docs/errors/E-DRIVE-001.md` says how.
#[derive(Debug, thiserror::Error)]
pub enum NoUring {
    /// The administrator, or the distribution, switched it off.
    #[error(
        "the sysctl kernel.io_uring_disabled is {value}, which forbids it to this process; \
         0 allows it"
    )]
    Sysctl {
        /// 1: for all but one group; 2: for all.
        value: u32,
    },
    /// A system call filter, most often a container runtime's default.
    #[error(
        "a seccomp filter forbids it, as container runtimes do by default; allow \
         io_uring_setup, io_uring_enter and io_uring_register in the container's profile"
    )]
    Seccomp,
    /// Another security policy.
    #[error("the kernel's security policy (SELinux, AppArmor or another) forbids it")]
    Policy,
    #[error("this kernel has no io_uring")]
    NotInKernel,
    #[error("this kernel's io_uring is too old: it can't {operation}")]
    TooOld { operation: &'static str },
    /// Old kernels count rings as locked memory.
    #[error(
        "the kernel gives no memory for the ring; the limit on locked memory (ulimit -l, \
         LimitMEMLOCK) is {}, 8 MiB are enough for {} drives",
        memlock_text(*memlock_bytes), N_DRIVES_IN_8_MIB
    )]
    NoMemory {
        /// The soft limit; none is no limit.
        memlock_bytes: Option<u64>,
    },
    /// Works, but only through the page cache, and there threads are faster.
    #[error("the file system refuses direct I/O, and io_uring through the page cache is slow")]
    NotDirect,
    #[error("{source}")]
    Other { source: io::Error },
}

/// A ring of 256 entries takes about 36 KiB (64 bytes for each submission, 16 for each of twice as
/// many completions, and page rounding).
const N_DRIVES_IN_8_MIB: u64 = 8 * 1024 / 40;

/// Tries whether this process may use io_uring, as opening a drive would.
pub fn probe_uring() -> Result<(), NoUring> {
    KernelRing::new().map(drop)
}

impl NoUring {
    /// Finds the cause behind the error of a system call.
    pub(crate) fn diagnose(source: io::Error) -> Self {
        Self::explain(source, &Surroundings::look())
    }

    fn explain(source: io::Error, around: &Surroundings) -> Self {
        match source.raw_os_error() {
            Some(libc::EPERM | libc::EACCES) => match (around.disabled, around.filtered) {
                (Some(value @ 1..), _) => Self::Sysctl { value },
                (_, true) => Self::Seccomp,
                _ => Self::Policy,
            },
            // Some runtimes answer as if the kernel were older.
            Some(libc::ENOSYS) if around.filtered && around.disabled.is_some() => Self::Seccomp,
            Some(libc::ENOSYS) => Self::NotInKernel,
            Some(libc::ENOMEM) => Self::NoMemory { memlock_bytes: around.memlock_bytes },
            _ => Self::Other { source },
        }
    }
}

/// What explains an error.
struct Surroundings {
    /// `kernel.io_uring_disabled`; kernels before 6.6 don't have it.
    disabled: Option<u32>,
    /// Whether a seccomp filter is on this thread.
    filtered: bool,
    memlock_bytes: Option<u64>,
}

impl Surroundings {
    fn look() -> Self {
        let disabled = fs::read_to_string("/proc/sys/kernel/io_uring_disabled");
        let status = fs::read_to_string("/proc/thread-self/status").unwrap_or_default();
        Self {
            disabled: disabled.ok().and_then(|text| text.trim().parse().ok()),
            filtered: has_seccomp_filter(&status),
            memlock_bytes: rustix::process::getrlimit(Resource::Memlock).current,
        }
    }
}

/// Mode 2 of the line `Seccomp:` is a filter.
fn has_seccomp_filter(status: &str) -> bool {
    status.lines().filter_map(|line| line.strip_prefix("Seccomp:")).any(|mode| mode.trim() == "2")
}

fn memlock_text(bytes: Option<u64>) -> String {
    bytes.map_or("unlimited".to_owned(), |bytes| format!("{} KiB", bytes / 1024))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn check(errno: i32, disabled: Option<u32>, filtered: bool, expected: &str) {
        let around = Surroundings { disabled, filtered, memlock_bytes: Some(64 * 1024) };
        let text = NoUring::explain(io::Error::from_raw_os_error(errno), &around).to_string();
        assert!(text.contains(expected), "{text}");
    }

    #[test]
    fn tells_the_operator_what_to_change() {
        check(libc::EPERM, Some(2), true, "kernel.io_uring_disabled is 2");
        check(libc::EPERM, Some(1), false, "kernel.io_uring_disabled is 1");
        check(libc::EPERM, Some(0), true, "seccomp");
        check(libc::EPERM, None, true, "seccomp");
        check(libc::EACCES, Some(0), false, "SELinux");
        check(libc::ENOSYS, Some(0), true, "seccomp");
        check(libc::ENOSYS, None, false, "no io_uring");
        check(libc::ENOMEM, None, false, "64 KiB");
        check(libc::EMFILE, Some(0), false, "files");
    }

    #[test]
    fn reads_the_filter_from_the_status() {
        assert!(has_seccomp_filter("Name:\tx\nSeccomp:\t2\nSeccomp_filters:\t1\n"));
        assert!(!has_seccomp_filter("Seccomp:\t0\nSeccomp_filters:\t2\n"));
        assert!(!has_seccomp_filter(""));
    }
}
