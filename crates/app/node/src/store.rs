//! Opens what a store consists of on this node: the metadata store and the drives.

use crate::args::IoChoice;
use crate::budgets::Budgets;
use crate::layout::{Layout, make_dir};
use anyhow::{Context, Result};
use lakeport_drive::{Drive, Expect, Identity};
use lakeport_env::{DriveIo, Randomness};
use lakeport_jobs::Runner;
use lakeport_kv::{CopyLocation, Kv, MirrorOptions, MirrorReport, MirroredKv};
use lakeport_kv_rocksdb::{RocksKv, RocksMemory, RocksMirrorOptions, RocksOptions, open_mirror};
use lakeport_types::{ClusterId, DriveId};
use lakeport_uring::{Choice, DriveLock, open_drive_io_with};
use rustix::process::{Resource, getrlimit};
use std::path::PathBuf;
use std::sync::Arc;

/// Block cache and memtables of all stores of an offline command.
const CACHE_BYTES: usize = 256 * 1024 * 1024;
const MEMTABLE_BYTES: usize = 128 * 1024 * 1024;

/// The most metadata copies that a default layout has.
const COPIES_USUAL_MAX: usize = 5;
/// A smaller write buffer makes files so small that compaction can't keep up.
const WRITE_BUFFER_MIN: usize = 2 * 1024 * 1024;
/// RocksDB gets this part of the open file limit.
const FILES_PART: u64 = 8;
/// RocksDB's own minimum.
const FILES_MIN: u16 = 20;
const FILES_PER_COPY_MAX: u16 = 4096;
const FILES_PER_MAP_MAX: u16 = 256;

/// Opens drives and stores with shared memory and one choice of I/O.
#[derive(Clone)]
pub(crate) struct Opener {
    /// Of a metadata copy.
    rocks: RocksOptions,
    map_options: RocksOptions,
    io: Choice,
    random: Arc<dyn Randomness>,
    runner: Runner,
}

impl Opener {
    pub(crate) fn new(io: IoChoice, random: Arc<dyn Randomness>) -> Self {
        let io = match io {
            IoChoice::Auto => Choice::Auto,
            IoChoice::Uring => Choice::Uring,
            IoChoice::Threads => Choice::Threads,
        };
        let rocks = RocksOptions {
            memory: RocksMemory::new(CACHE_BYTES, MEMTABLE_BYTES),
            random: Arc::clone(&random),
            ..RocksOptions::default()
        };
        let map_options = rocks.clone();
        Self { rocks, map_options, io, random, runner: Runner::default() }
    }

    /// Divides a server's budgets between its stores. They share the block cache. The metadata copies get half of
    /// the write buffers and open files, and the drives' extent maps the other half. Each store has a fixed share,
    /// so that a hung one takes nothing from the others. The drives' jobs go to the server's `runner`.
    pub(crate) fn within(self, budgets: &Budgets, n_drives: usize, runner: Runner) -> Self {
        let files = getrlimit(Resource::Nofile).current.unwrap_or(u64::MAX) / FILES_PART;
        let write_buffers = budgets.metadata_write_buffer_bytes;
        let memory = RocksMemory::new(budgets.metadata_cache_bytes, write_buffers);
        let one_of = |n_stores: usize, files_max| {
            let shares = 2 * n_stores.max(1);
            let files = u16::try_from(files / shares as u64).unwrap_or(u16::MAX);
            RocksOptions {
                memory: memory.with_write_buffer((write_buffers / shares).max(WRITE_BUFFER_MIN)),
                max_open_files: files.clamp(FILES_MIN, files_max),
                ..self.rocks.clone()
            }
        };
        Self {
            rocks: one_of(n_drives.min(COPIES_USUAL_MAX), FILES_PER_COPY_MAX),
            map_options: one_of(n_drives, FILES_PER_MAP_MAX),
            runner,
            ..self
        }
    }

    /// Opens the metadata store over its copies; bootstraps it when all are blank and it may be.
    pub(crate) fn metadata(
        &self,
        copies: Vec<PathBuf>,
        witness_dirs: Vec<PathBuf>,
        found: bool,
    ) -> Result<(Arc<MirroredKv>, MirrorReport), lakeport_kv::Error> {
        let options = RocksMirrorOptions {
            mirror: MirrorOptions {
                initialize_if_blank: found,
                random: Arc::clone(&self.random),
                ..MirrorOptions::default()
            },
            witness_dirs,
            rocks: self.rocks.clone(),
        };
        let opened = open_mirror(copies, &lakeport_cluster::FAMILIES, options);
        let (kv, report) = opened?;
        Ok((Arc::new(kv), report))
    }

    pub(crate) fn copy_location(&self, dir: PathBuf) -> Arc<dyn CopyLocation> {
        RocksKv::copy_location(dir, &lakeport_cluster::FAMILIES, self.rocks.clone())
    }

    /// Reads which drive is at a path, without starting it. Fails when a server is using it.
    pub(crate) async fn identify(&self, layout: &Layout) -> Result<Identity> {
        let data = layout.data();
        let label = layout.mount.display().to_string();
        let opened = tokio::task::spawn_blocking(move || {
            let settings =
                lakeport_uring::Settings { label, ..lakeport_uring::Settings::default() };
            open_drive_io_with(&data, Choice::Threads, settings)
        });
        Ok(Identity::read(opened.await??.io).await?)
    }

    /// Makes an empty directory a drive.
    pub(crate) async fn format(
        &self,
        layout: &Layout,
        cluster: ClusterId,
        drive: DriveId,
    ) -> Result<()> {
        for dir in [layout.data(), layout.map()] {
            make_dir(&dir)?;
        }
        let parts = self.parts(layout)?;
        let identity = Identity { cluster, drive };
        let settings = lakeport_drive::Settings::default();
        Drive::format(parts.io, parts.map, identity, &settings, self.random.as_ref()).await?;
        Ok(())
    }

    /// The drive is ready some time later.
    pub(crate) async fn drive(&self, layout: &Layout, cluster: ClusterId) -> Result<Arc<Drive>> {
        let parts = self.parts(layout)?;
        let expect = Expect { cluster, drive: None };
        let settings = lakeport_drive::Settings {
            runner: self.runner.clone(),
            ..lakeport_drive::Settings::default()
        };
        Drive::open(parts.io, parts.map, expect, settings)
            .await
            .with_context(|| format!("drive {}", layout.mount.display()))
    }

    fn parts(&self, layout: &Layout) -> Result<Parts> {
        let path = layout.mount.display().to_string();
        let lock = DriveLock::acquire(&layout.data())?;
        let settings = lakeport_uring::Settings {
            label: path.clone(),
            lock: Some(lock),
            ..lakeport_uring::Settings::default()
        };
        let opened = open_drive_io_with(&layout.data(), self.io, settings)
            .with_context(|| format!("drive {path}"))?;
        Ok(Parts { io: opened.io, map: self.map(layout)? })
    }

    /// Opens the extent map of a drive, read-only if the drive is full. The map is a cache: one that
    /// can't be opened is rebuilt from the extents.
    fn map(&self, layout: &Layout) -> Result<Arc<dyn Kv>> {
        let dir = layout.map();
        make_dir(&dir)?;
        let open =
            || RocksKv::open_or_defer(&dir, &lakeport_drive::FAMILIES, self.map_options.clone());
        open().or_else(|error| {
            tracing::warn!(
                dir = %dir.display(),
                %error,
                "the extent map can't be opened; rebuilding it from the segments"
            );
            std::fs::remove_dir_all(&dir)?;
            make_dir(&dir)?;
            Ok(open()?)
        })
    }
}

struct Parts {
    io: Arc<dyn DriveIo>,
    map: Arc<dyn Kv>,
}
