//! Finds the files of a copy that the source has deleted, and that no snapshot of the source needs.

use super::files::State;
use super::revision::Revision;
use crate::catalogs::source::Item;
use crate::catalogs::target::Target;
use crate::mirror::folder::{Folder, Side};
use crate::mirror::rounds::Round;
use futures::{StreamExt, TryStreamExt, stream};
use lakeport_client::ClientError;
use lakeport_client::s3::S3;
use lakeport_iceberg_format::Snapshot;
use std::collections::{BTreeSet, HashMap};

pub(super) struct Vacuum<'a> {
    pub(super) folder: &'a Folder<'a>,
    pub(super) target: &'a Target,
    pub(super) name: &'a Item,
    pub(super) round: &'a Round,
    /// Whether the snapshots from before a gap stay, although the source has deleted files of theirs.
    pub(super) keeps_carried: bool,
}

impl Vacuum<'_> {
    /// `file` is the source's metadata file that the copy is at.
    pub(super) async fn run(&self, file: &str) -> Result<(), ClientError> {
        let folder = self.folder;
        let side = &folder.target;
        let vanished = Box::pin(folder.vanished(&side.relative(file)?, self.round)).await?;
        if vanished.is_empty() {
            return Ok(());
        }
        let Some(ours) = self.target.pointer(self.name).await?.filter(|ours| ours.stands_for(file))
        else {
            return Ok(());
        };
        let copy = side.mirrored(&ours).await?;
        let mut unneeded = BTreeSet::from_iter(vanished);
        for uri in copy.state.statistics().map(|file| file.path()).chain([ours.file.as_str()]) {
            unneeded.remove(&side.relative(uri)?);
        }
        let (listed, carried): (Vec<&Snapshot>, Vec<&Snapshot>) = copy
            .state
            .table
            .snapshots()
            .iter()
            .partition(|one| copy.source_snapshots.contains(&one.id));
        self.spare(side, &listed, &mut unneeded).await?;
        let mut unneeded_by_all = unneeded.clone();
        self.spare(side, &carried, &mut unneeded_by_all).await?;
        if self.keeps_carried {
            unneeded = unneeded_by_all;
        } else if unneeded_by_all.len() < unneeded.len() {
            // The snapshots go before their files do.
            let source: State = side.state(file).await?;
            let own = &copy.state;
            let has_file = |uri: &str| own.statistics().any(|file| file.path() == uri);
            let kept: BTreeSet<i64> = listed.iter().map(|one| one.id).collect();
            let revision = Revision::new(&source, Some(&copy), |id| kept.contains(&id), has_file);
            let revised = revision.write(folder).await?;
            let file = &revised.as_ref().unwrap_or(&source).file;
            Box::pin(self.target.register(self.name, file, Some(&ours.file))).await?;
            unneeded.remove(&side.relative(file)?);
        }
        if unneeded.is_empty() {
            return Ok(());
        }
        // The catalog protects its tables' files even from the root key.
        let own = &folder.mirror.transfer.target;
        let vended = self.target.vended_credentials(self.name).await;
        let vended = vended.map(|keys| S3::new(own.store().with_session(keys)));
        let paths = Vec::from_iter(unneeded);
        Box::pin(folder.delete_with(vended.as_ref().unwrap_or(own), &paths, self.round)).await
    }

    /// Removes from `paths` the files that the snapshots need.
    async fn spare(
        &self,
        side: &Side,
        snapshots: &[&Snapshot],
        paths: &mut BTreeSet<String>,
    ) -> Result<(), ClientError> {
        if paths.is_empty() {
            return Ok(());
        }
        let parallel = self.folder.mirror.transfer.parallel();
        let mut manifests = HashMap::new();
        let lists = stream::iter(snapshots).map(|snapshot| side.manifests(snapshot));
        let mut lists = lists.buffer_unordered(parallel);
        while let Some(listed) = lists.try_next().await? {
            manifests
                .extend(listed.into_iter().map(|one| (one.manifest.path.clone(), one.manifest)));
        }
        let lists = snapshots.iter().filter_map(|snapshot| snapshot.manifest_list());
        for uri in lists.chain(manifests.keys().map(String::as_str)) {
            paths.remove(&side.relative(uri)?);
        }
        let reads = stream::iter(manifests.values()).map(|manifest| side.live_files(manifest));
        let mut reads = reads.buffer_unordered(parallel);
        while let Some(live) = reads.try_next().await? {
            for path in live {
                paths.remove(&path);
            }
        }
        Ok(())
    }
}
