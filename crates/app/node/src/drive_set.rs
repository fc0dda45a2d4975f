//! The drives of this node by their paths: opened, let go of when they vanish, opened again when
//! they return.
//!
//! A drive that is unmounted, emptied or swapped under a running process does not fail: files that
//! are open go on taking writes, which nobody will ever see again. So the folder at each path is
//! compared with the one that was opened, and a drive whose folder is another one now is let go of.

use crate::layout::{Layout, Occupancy};
use crate::store::Opener;
use anyhow::{Context, Result, bail};
use lakeport_drive::{Drive, DriveState};
use lakeport_env::{DriveCall, wait_for_drives};
use lakeport_shard::LocalShards;
use lakeport_types::{ClusterId, DriveId};
use parking_lot::Mutex;
use std::collections::{BTreeMap, BTreeSet};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use tokio::runtime::Handle;

pub(crate) struct DriveSet {
    opener: Opener,
    cluster: ClusterId,
    shards: Arc<LocalShards>,
    /// Paths that have a drive, or should.
    layouts: Mutex<Vec<Layout>>,
    state: Mutex<State>,
    /// Held while what is at a path is changed or opened.
    pub(crate) guard: tokio::sync::Mutex<()>,
}

#[derive(Default)]
struct State {
    open: BTreeMap<DriveId, Location>,
    /// Where each drive was last open.
    last_paths: BTreeMap<DriveId, Layout>,
    /// Folders that are not opened again, because they hold another node's drive or a copy of one of ours.
    unwanted: BTreeMap<PathBuf, FolderId>,
    /// Why the drive at a path is there and not open.
    problems: BTreeMap<PathBuf, String>,
    /// Paths that a look has not returned from.
    looking: BTreeSet<PathBuf>,
}

/// A drive that is open and not served. It is closed when dropped, as when it has opened after it was given up.
pub(crate) struct Unserved {
    drive: Arc<Drive>,
    layout: Layout,
    folder: FolderId,
    /// Where it is closed; `None` once it is served.
    runtime: Option<Handle>,
}

impl Drop for Unserved {
    fn drop(&mut self) {
        if let Some(runtime) = &self.runtime {
            let _entered = runtime.enter();
            close(Arc::clone(&self.drive));
        }
    }
}

struct Location {
    layout: Layout,
    folder: FolderId,
}

/// Tells one folder from another that is put in its place.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct FolderId {
    device: u64,
    inode: u64,
}

impl FolderId {
    fn of(path: &Path) -> std::io::Result<Self> {
        let found = std::fs::metadata(path)?;
        Ok(Self { device: found.dev(), inode: found.ino() })
    }
}

/// What a look at the paths found.
#[derive(Default)]
pub(crate) struct Looked {
    /// Open drives that are not at their paths any more.
    pub(crate) gone: Vec<DriveId>,
    /// Paths with a drive that is not open.
    pub(crate) found: Vec<Layout>,
}

impl DriveSet {
    pub(crate) fn new(opener: Opener, cluster: ClusterId, layouts: Vec<Layout>) -> Self {
        Self {
            opener,
            cluster,
            shards: Arc::new(LocalShards::new(lakeport_shard::Limits::default())),
            layouts: Mutex::new(layouts),
            state: Mutex::default(),
            guard: tokio::sync::Mutex::new(()),
        }
    }

    /// The drives that are open.
    pub(crate) fn shards(&self) -> &Arc<LocalShards> {
        &self.shards
    }

    pub(crate) fn layouts(&self) -> Vec<Layout> {
        self.layouts.lock().clone()
    }

    pub(crate) fn open_drives(&self) -> Vec<(DriveId, Layout)> {
        let state = self.state.lock();
        let open = state.open.iter();
        open.map(|(id, location)| (*id, location.layout.clone())).collect()
    }

    /// The `lakeport` folders of the open drives.
    pub(crate) fn homes(&self) -> Vec<PathBuf> {
        self.open_drives().iter().map(|(_, at)| at.home()).collect()
    }

    /// From now on there is a drive at this path too.
    pub(crate) fn watch(&self, layout: &Layout) {
        let mut layouts = self.layouts.lock();
        if !layouts.iter().any(|known| known.mount == layout.mount) {
            layouts.push(layout.clone());
        }
    }

    /// Watches the paths that the cluster map has for this node's drives. If one was opened at none of them, the node may be
    /// running on copies. Those paths then hold the originals, which must not stand in for a copy that is missing.
    pub(crate) fn watch_recorded(&self, recorded: &BTreeMap<DriveId, &Path>) {
        let is_moved = |(drive, layout): (&DriveId, &Layout)| {
            recorded.contains_key(drive) && recorded.values().all(|path| *path != layout.mount)
        };
        if !self.state.lock().last_paths.iter().any(is_moved) {
            recorded.values().for_each(|path| self.watch(&Layout::new(path)));
        }
    }

    /// Opens drives in parallel. One that fails or hangs is logged and left out. Two copies of one drive are an error,
    /// because either may be outdated.
    pub(crate) async fn open_all(self: &Arc<Self>, layouts: &[Layout]) -> Result<()> {
        let calls: Vec<_> = layouts.iter().map(|l| self.start_opening(l)).collect();
        let mut n = 0;
        for opened in tokio::task::spawn_blocking(move || wait_for_drives(calls)).await? {
            match opened.unwrap_or_else(|error| Err(error.into())) {
                Ok(opened) => {
                    self.serve_unless_copy(opened)?;
                    n += 1;
                }
                Err(error) => {
                    tracing::error!(error = format!("{error:#}"), "could not open the drive")
                }
            }
        }
        if n == 0 {
            bail!("no drive could be opened");
        }
        Ok(())
    }

    /// Opens the drive at a path on a thread of its own, since it may hang. Its map is rebuilt later, if need be.
    pub(crate) fn start_opening(self: &Arc<Self>, layout: &Layout) -> DriveCall<Result<Unserved>> {
        let set = Arc::clone(self);
        let layout = layout.clone();
        let runtime = Handle::current();
        DriveCall::start(layout.mount.clone(), move || {
            layout.probe();
            runtime.block_on(set.open_apart(&layout))
        })
    }

    /// Opens the drive at a path and serves it.
    pub(crate) async fn open(&self, layout: &Layout) -> Result<DriveId> {
        self.serve_unless_copy(self.open_apart(layout).await?)
    }

    /// A copy is not opened again, so it can't stand in for the drive when that goes offline.
    fn serve_unless_copy(&self, mut opened: Unserved) -> Result<DriveId> {
        let id = opened.drive.identity().drive;
        let layout = &opened.layout;
        let folder = opened.folder;
        let mut state = self.state.lock();
        if let Some(in_use) = state.open.get(&id).map(|location| location.layout.mount.clone()) {
            state.unwanted.insert(layout.mount.clone(), folder);
            bail!(
                "{} and {} hold copies of the same drive; start the server with only the one that it used last",
                in_use.display(),
                layout.mount.display()
            );
        }
        state.open.insert(id, Location { layout: layout.clone(), folder });
        state.last_paths.insert(id, layout.clone());
        state.problems.remove(&layout.mount);
        drop(state);
        opened.runtime = None;
        opened.drive.set_hardware(crate::hardware::of_device(folder.device));
        self.shards.add(Arc::clone(&opened.drive));
        Ok(id)
    }

    /// Opens the drive at a path without serving it.
    async fn open_apart(&self, layout: &Layout) -> Result<Unserved> {
        let path = layout.mount.display();
        let folder = FolderId::of(&layout.data()).with_context(|| format!("drive {path}"))?;
        crate::private::restrict(&layout.home())?;
        let drive = self.opener.drive(layout, self.cluster).await.inspect_err(|error| {
            let problem = format!("can't be opened: {}", error.root_cause());
            self.state.lock().problems.insert(layout.mount.clone(), problem);
        })?;
        Ok(Unserved { drive, layout: layout.clone(), folder, runtime: Some(Handle::current()) })
    }

    /// Opens and serves a drive that `is_ours`; any other is closed and left alone.
    pub(crate) async fn open_if(
        &self,
        layout: &Layout,
        is_ours: impl Fn(DriveId) -> bool,
    ) -> Result<Option<DriveId>> {
        self.serve_if(self.open_apart(layout).await?, is_ours)
    }

    /// Serves a drive that `is_ours`; any other is closed and left alone.
    pub(crate) fn serve_if(
        &self,
        opened: Unserved,
        is_ours: impl Fn(DriveId) -> bool,
    ) -> Result<Option<DriveId>> {
        if is_ours(opened.drive.identity().drive) {
            return self.serve_unless_copy(opened).map(Some);
        }
        let mount = opened.layout.mount.clone();
        self.state.lock().unwanted.insert(mount, opened.folder);
        Ok(None)
    }

    /// Serves a drive no longer, and closes it in the background: it may hang.
    pub(crate) fn let_go(&self, drive: DriveId) {
        self.state.lock().open.remove(&drive);
        if let Some(drive) = self.shards.remove(drive) {
            close(drive);
        }
    }

    /// Lets go of drives that had no space for their start, or must rebuild their extent map:
    /// the next look finds them, and they are opened again.
    pub(crate) fn let_go_to_reopen(&self) {
        for (id, layout) in self.open_drives() {
            if let Some(drive) = self.shards.drive(id).filter(|drive| drive.should_reopen()) {
                self.state.lock().problems.insert(layout.mount, describe(&drive.state()));
                self.let_go(id);
            }
        }
    }

    /// Says why no drive is open at a path.
    pub(crate) fn why_closed(&self, mount: &Path) -> String {
        let problem = self.state.lock().problems.get(mount).cloned();
        problem.unwrap_or_else(|| "not found at its path".to_owned())
    }

    pub(crate) fn at(&self, layout: &Layout) -> Option<DriveId> {
        let state = self.state.lock();
        let mut open = state.open.iter();
        open.find(|(_, location)| location.layout.mount == layout.mount).map(|(id, _)| *id)
    }

    /// Compares the paths with what is open. Blocks: a drive may hang. Later looks skip it until it responds.
    pub(crate) fn look(&self) -> Looked {
        let (open, unwanted) = {
            let state = self.state.lock();
            let open = state.open.iter();
            let open: Vec<_> = open
                .map(|(id, location)| (*id, location.layout.clone(), location.folder))
                .collect();
            (open, state.unwanted.clone())
        };
        let mut looked = Looked::default();
        for (id, layout, folder) in &open {
            let found = self.look_at(layout, || FolderId::of(&layout.data()).ok());
            if found.is_some_and(|found| found != Some(*folder)) {
                looked.gone.push(*id);
            }
        }
        let layouts = self.layouts.lock().clone();
        for layout in &layouts {
            let is_open = open.iter().any(|(_, l, _)| l.mount == layout.mount);
            if is_open {
                continue;
            }
            let folder = self.look_at(layout, || match layout.occupancy() {
                Ok(Occupancy::Ours) => FolderId::of(&layout.data()).ok(),
                _ => None,
            });
            if folder == Some(None) {
                self.state.lock().problems.remove(&layout.mount);
            }
            let folder = folder.flatten();
            // The same drive may be open by another path.
            let is_elsewhere = open.iter().any(|(_, _, known)| Some(*known) == folder);
            let is_unwanted = folder == unwanted.get(&layout.mount).copied();
            if folder.is_some() && !is_elsewhere && !is_unwanted {
                looked.found.push(layout.clone());
            }
        }
        looked
    }

    /// `None` while an earlier look hangs at this path.
    fn look_at<T>(&self, layout: &Layout, look: impl FnOnce() -> T) -> Option<T> {
        if !self.state.lock().looking.insert(layout.mount.clone()) {
            return None;
        }
        let found = look();
        self.state.lock().looking.remove(&layout.mount);
        Some(found)
    }
}

/// A drive's state for operators, with the cause of a failure.
pub(crate) fn describe(state: &DriveState) -> String {
    match state {
        DriveState::Failed { reason } => format!("failed: {reason}"),
        state => state.as_str().to_owned(),
    }
}

fn close(drive: Arc<Drive>) {
    tokio::spawn(async move {
        let id = drive.identity().drive;
        if let Err(error) = drive.close().await {
            tracing::info!(drive = %id, %error, "drive not closed cleanly");
        }
    });
}
