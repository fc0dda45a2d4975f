//! The start and the end of a worker process, on both sides.

use crate::link::Link;
use crate::watch::Watch;
use rustix::process::{Resource, Rlimit, Signal, getrlimit, setrlimit};
use std::os::fd::{AsFd, OwnedFd};
use std::os::unix::process::{CommandExt, ExitStatusExt};
use std::process::{Child, Command, ExitStatus, Stdio};
use std::{env, fs, io};

/// The name of a worker in lists of processes.
const NAME: &str = "lakeport-worker";

/// Marks a process as a worker, and has its memory limit in bytes.
const LIMIT_VARIABLE: &str = "LAKEPORT_WORKER_LIMIT";

/// The kernel refuses allocations beyond so many times the limit. It also counts memory that is never touched.
const ALLOCATED_PER_RESIDENT: u64 = 3;

/// What a worker has allocated before its first task, mostly for stacks.
const ALLOCATED_AT_START: u64 = 128 << 20;

/// The signals by which a process ends through its own fault.
const FAULTS: [Signal; 6] =
    [Signal::ABORT, Signal::SEGV, Signal::BUS, Signal::ILL, Signal::FPE, Signal::TRAP];

/// Why a worker ended during its task.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Death {
    /// The worker exceeded its memory limit.
    Memory,
    /// The worker overflowed its stack, or the kernel refused an allocation.
    Crash(ExitStatus),
    /// Somebody else ended the worker, such as the kernel when the machine was out of memory. That says nothing about its task.
    Interrupted(ExitStatus),
}

impl Death {
    pub fn of(status: ExitStatus, has_exceeded_limit: bool) -> Self {
        if has_exceeded_limit {
            Self::Memory
        } else if FAULTS.iter().any(|fault| status.signal() == Some(fault.as_raw())) {
            Self::Crash(status)
        } else {
            Self::Interrupted(status)
        }
    }
}

/// Returns the command that starts this binary as a worker.
pub fn command(limit_bytes: u64) -> Command {
    // This path is still the running binary after an upgrade has replaced the file.
    let mut command = Command::new("/proc/self/exe");
    command
        .arg0(NAME)
        .env_clear()
        .envs(env::vars_os().filter(|(name, _)| name == "LD_LIBRARY_PATH"))
        .env(LIMIT_VARIABLE, limit_bytes.to_string())
        // With one arena, each thread reuses what the others have freed.
        .env("MALLOC_CONF", "narenas:1")
        // Ctrl-C then reaches only the node, which lets its requests end.
        .process_group(0);
    command
}

/// Applies the limits of a worker to this process, if [`command`] started it, and returns whether it did.
pub fn enter() -> io::Result<bool> {
    let Some(limit) = env::var(LIMIT_VARIABLE).ok().and_then(|text| text.parse::<u64>().ok())
    else {
        return Ok(false);
    };
    lower(Resource::Data, limit * ALLOCATED_PER_RESIDENT + ALLOCATED_AT_START)?;
    // A core dump would hold the rows of a table.
    lower(Resource::Core, 0)?;
    // A container may forbid these, and the worker is correct without them.
    let _ = fs::write("/proc/self/comm", NAME);
    let _ = fs::write("/proc/self/oom_score_adj", "1000");
    Ok(true)
}

/// Returns a worker's link to its node. Afterwards the process can open no file and no socket.
pub fn connect_to_node() -> io::Result<Link> {
    let socket = io::stdin().as_fd().try_clone_to_owned()?;
    lower(Resource::Nofile, 0)?;
    Ok(Link::new(socket.into()))
}

fn lower(resource: Resource, limit: u64) -> io::Result<()> {
    let limit = Some(getrlimit(resource).maximum.map_or(limit, |own| own.min(limit)));
    Ok(setrlimit(resource, Rlimit { current: limit, maximum: limit })?)
}

/// A worker process that takes tasks over its link. Dropping it ends the process.
pub struct Worker {
    pub link: Link,
    /// Whether the worker's task should run at a low priority from the start.
    pub is_background: bool,
    /// The watch exists while the worker has a task.
    pub(crate) watch: Option<Watch>,
    pub(crate) child: Child,
}

impl Worker {
    pub(crate) fn start(limit_bytes: u64) -> io::Result<Self> {
        let (link, socket) = Link::pair()?;
        let child = command(limit_bytes)
            .stdin(OwnedFd::from(socket))
            .stdout(Stdio::null())
            .stderr(Stdio::null())
            .current_dir("/")
            .spawn()?;
        metrics::counter!("lakeport_workers_started_total").increment(1);
        Ok(Self { link, is_background: false, watch: None, child })
    }

    /// Returns why the worker has ended, after its link has broken.
    pub fn death(mut self) -> io::Result<Death> {
        let has_exceeded_limit = self.watch.take().is_some_and(|watch| watch.has_exceeded_limit());
        // A process that is already ending keeps its own status.
        self.child.kill()?;
        Ok(Death::of(self.child.wait()?, has_exceeded_limit))
    }
}

impl Drop for Worker {
    fn drop(&mut self) {
        // Both fail only if the process has been waited for. Its slot is free once its memory is.
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}
