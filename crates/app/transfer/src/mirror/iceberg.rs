//! Mirrors an Iceberg table: it copies the files of each metadata file, and then registers that.

use super::folder::{Folder, Side, lacks};
use super::rounds::{Round, Stop, Table};
use super::{Found, Mirror};
use crate::catalogs::connection::SourceArgs;
use crate::catalogs::plan::{Pointer, Target, canonical};
use crate::catalogs::selection::Selection;
use crate::catalogs::source::{Item, Kind, Source};
use async_trait::async_trait;
use lakeport_client::s3::S3;
use lakeport_client::{ClientError, Context};
use lakeport_iceberg_format::{
    EntryStatus, METADATA_BYTES_MAX, ManifestFile, ManifestReader, Snapshot, TableMetadata,
    read_manifest_list,
};
use lakeport_table_read::TableRef;
use std::collections::HashSet;
use std::io::Read;

/// Far more than a table of the catalog can have in one snapshot.
const MANIFESTS_MAX: usize = 1_000_000;

pub(super) struct Catalogs {
    source: Source,
    target: Target,
    warehouse: String,
}

struct IcebergTable<'a> {
    mirror: &'a Mirror<'a>,
    catalogs: &'a Catalogs,
    item: Item,
    /// The state that both catalogs had last.
    mirrored: Option<Pointer>,
}

impl Catalogs {
    pub(super) async fn open(
        args: &SourceArgs,
        context: &Context,
        alias: &str,
        warehouse: String,
    ) -> Result<Self, ClientError> {
        let target = Target::open(context.catalog(alias)?, warehouse.clone()).await?;
        Ok(Self { source: Source::open(args, context).await?.without_views(), target, warehouse })
    }

    /// Lists the selected tables, and creates their namespaces.
    pub(super) async fn discover<'a>(
        &'a self,
        mirror: &'a Mirror<'a>,
        selection: &Selection,
        is_first: bool,
    ) -> Result<Found<'a>, ClientError> {
        let mut found: Found<'a> = Vec::new();
        let items = self.source.items(selection, mirror.context).await?;
        if is_first {
            selection.check_found(&items)?;
        }
        for item in items {
            if item.kind == Kind::Table {
                found.push((
                    item.dotted(),
                    Box::new(IcebergTable { mirror, catalogs: self, item, mirrored: None }),
                ));
            } else if item.kind == Kind::Namespace && self.target.load(&item).await?.is_none() {
                let mut step = self.target.plan(&self.source, item).await?;
                self.target.apply(&mut step).await?;
                if let Some(error) = step.error {
                    super::rounds::leave_out(mirror, &step.item.to_string(), &error)?;
                }
            }
        }
        Ok(found)
    }
}

fn unreadable(uri: &str, error: impl std::fmt::Display) -> ClientError {
    ClientError::refused(500, "UnreadableTable", &format!("can't read {uri}: {error}"))
}

impl Side<'_> {
    /// The path of a URI in the table's location.
    fn relative(&self, uri: &str) -> Result<String, ClientError> {
        let location = format!("s3://{}/{}", self.table.bucket, self.table.key(""));
        canonical(uri)
            .strip_prefix(&location)
            .map(str::to_owned)
            .ok_or_else(|| Stop::Outside.because(uri))
    }

    async fn read_uri(&self, uri: &str) -> Result<bytes::Bytes, ClientError> {
        self.read(&self.relative(uri)?).await?.ok_or_else(|| lacks(uri))
    }

    async fn metadata(&self, uri: &str) -> Result<TableMetadata, ClientError> {
        let mut text = Vec::from(self.read_uri(uri).await?);
        if text.starts_with(&[0x1f, 0x8b]) {
            let packed = std::mem::take(&mut text);
            let mut unpacking =
                flate2::read::GzDecoder::new(&packed[..]).take(METADATA_BYTES_MAX as u64 + 1);
            unpacking.read_to_end(&mut text).map_err(|error| unreadable(uri, error))?;
        }
        TableMetadata::parse_foreign(&text).map_err(|error| unreadable(uri, error))
    }

    async fn manifests(&self, snapshot: &Snapshot) -> Result<Vec<ManifestFile>, ClientError> {
        let Some(uri) = snapshot.manifest_list() else {
            return Ok(snapshot.manifests().into_iter().map(ManifestFile::without_list).collect());
        };
        read_manifest_list(&self.read_uri(uri).await?[..], MANIFESTS_MAX)
            .map_err(|error| unreadable(uri, error))
    }

    /// The data files, manifests and manifest lists of a table, without most of those that it had in the state `known`, whose files are in `copy`.
    async fn files(
        &self,
        table: &TableMetadata,
        known: Option<(&TableMetadata, &Self)>,
    ) -> Result<[HashSet<String>; 3], ClientError> {
        let statistics = table.statistics().iter().chain(table.partition_statistics());
        let old = known
            .iter()
            .flat_map(|(known, _)| known.statistics().iter().chain(known.partition_statistics()));
        let mut seen: HashSet<String> = old.map(|file| file.path().to_owned()).collect();
        let new = statistics
            .filter(|file| !seen.contains(file.path()))
            .map(|file| self.relative(file.path()));
        let mut paths = new.collect::<Result<HashSet<_>, _>>()?;
        let mut manifests = HashSet::new();
        let mut lists = HashSet::new();
        for snapshot in table
            .snapshots()
            .iter()
            .filter(|one| known.is_none_or(|(known, _)| known.snapshot(one.id).is_none()))
        {
            // Whatever a snapshot has not added itself is in its parent.
            let mut has_parent = known.is_some()
                && snapshot.parent_id.is_some_and(|id| table.snapshot(id).is_some());
            if let Some((parent, copy)) =
                known.and_then(|(known, copy)| Some((known.snapshot(snapshot.parent_id?)?, copy)))
            {
                seen.extend(
                    copy.manifests(parent).await?.into_iter().map(|manifest| manifest.path),
                );
                has_parent = true;
            }
            lists.extend(snapshot.manifest_list().map(|uri| self.relative(uri)).transpose()?);
            for manifest in self
                .manifests(snapshot)
                .await?
                .iter()
                .filter(|manifest| seen.insert(manifest.path.clone()))
            {
                let bytes = self.read_uri(&manifest.path).await?;
                let failed = |error| unreadable(&manifest.path, error);
                let mut entries = ManifestReader::open(&bytes[..], manifest).map_err(failed)?;
                let only_added = has_parent && manifest.added_snapshot_id == Some(snapshot.id);
                while let Some(entry) = entries.next_entry().map_err(failed)? {
                    if entry.status == EntryStatus::Added || entry.is_live() && !only_added {
                        paths.insert(self.relative(entry.file.path)?);
                    }
                }
                manifests.insert(self.relative(&manifest.path)?);
            }
        }
        Ok([paths, manifests, lists])
    }
}

/// The metadata files before this one, oldest first.
fn earlier_files(table: &TableMetadata) -> Vec<String> {
    table.metadata_log().iter().map(|entry| canonical(&entry.file)).collect()
}

impl<'a> IcebergTable<'a> {
    fn folder(&self, pointer: &Pointer) -> Result<Folder<'a>, ClientError> {
        let bucket = &self.catalogs.warehouse;
        let prefix = pointer.location.strip_prefix(&format!("s3://{bucket}/"));
        let table =
            TableRef::new(bucket, prefix.ok_or_else(|| Stop::Outside.because(&pointer.file))?);
        Ok(Folder::new(self.mirror, table.clone(), table))
    }

    /// Copies a state of the table, and makes it the current one in place of `before`.
    async fn commit(
        &self,
        folder: &Folder<'_>,
        file: &str,
        table: &TableMetadata,
        before: Option<&(String, TableMetadata)>,
        round: &Round,
    ) -> Result<(), ClientError> {
        let kinds =
            folder.source.files(table, before.map(|(_, known)| (known, &folder.target))).await?;
        // In the order of a writer: shares take a data file that is newer than its manifest for an overwritten one.
        for paths in kinds.into_iter().chain([[folder.source.relative(file)?].into()]) {
            folder.copy(paths, round).await?.map_or(Ok(()), |path| Err(lacks(&path)))?;
        }
        self.catalogs
            .target
            .register(&self.item, file, before.map(|(file, _)| file.as_str()))
            .await?;
        round.commits.update(|n| n + 1);
        Ok(())
    }

    /// Goes through the source's metadata files from `own` to `latest`.
    async fn follow(
        &self,
        folder: &Folder<'_>,
        own: String,
        latest: &str,
        round: &Round,
    ) -> Result<(), ClientError> {
        let known = folder.target.metadata(&own).await?;
        let mut files = vec![latest.to_owned()];
        // Each file names only the last hundred.
        while !files.contains(&own)
            && let Some(oldest) =
                lakeport_client::error::optional(folder.source.metadata(&files[0]).await)?
            && oldest.last_updated_ms() >= known.last_updated_ms()
            && let earlier = earlier_files(&oldest)
            && earlier.first().is_some_and(|first| !files.contains(first))
        {
            files.splice(..0, earlier);
        }
        if let Some(at) = files.iter().position(|file| *file == own) {
            files.drain(..=at);
        } else if !folder.is_mirrored(&folder.target.relative(&own)?).await? {
            return Err(Stop::LocalWrite.because(&own));
        }
        let mut before = (own, known);
        for file in files {
            let table = match folder.source.metadata(&file).await {
                // Writers can delete old metadata files. A later one has their snapshots.
                Err(error) if error.exit_code() == 5 && file != latest => continue,
                table => table?,
            };
            let is_next = earlier_files(&table).last() == Some(&before.0);
            if !is_next && table.last_updated_ms() < before.1.last_updated_ms() {
                return Err(Stop::Rebuilt.because(&format!("its history lacks {}", before.0)));
            } else if !is_next
                && before.1.current_snapshot_id().is_some_and(|id| table.snapshot(id).is_none())
            {
                return Err(Stop::Missed.because(&format!("those between {} and {file}", before.0)));
            }
            round.behind_since_ms.update(|since| since.or(table.last_updated_ms().try_into().ok()));
            match self.commit(folder, &file, &table, Some(&before), round).await {
                Err(error) if error.code() == "NoSuchKey" && file != latest => {
                    return Err(Stop::Missed.because(&error.to_string()));
                }
                done => done?,
            }
            before = (file, table);
        }
        Ok(())
    }
}

#[async_trait(?Send)]
impl Table for IcebergTable<'_> {
    async fn catch_up(&mut self, round: &Round) -> Result<(), ClientError> {
        let ours = self.catalogs.target.load(&self.item).await?;
        let theirs = Pointer::of(&self.catalogs.source.load(&self.item).await?, Kind::Table)?;
        let folder = self.folder(&theirs)?;
        match ours.map(|ours| Pointer::of(&ours, Kind::Table)).transpose()? {
            None if self.mirrored.is_some() => {
                return Err(Stop::LocalWrite.because("it was dropped or renamed"));
            }
            None => {
                self.commit(
                    &folder,
                    &theirs.file,
                    &folder.source.metadata(&theirs.file).await?,
                    None,
                    round,
                )
                .await?
            }
            Some(own) if theirs.has_other_uuid(own.uuid.as_deref()) => {
                let folder = self.folder(&own)?;
                let is_mirrored = folder.is_mirrored(&folder.target.relative(&own.file)?).await?;
                return Err(if is_mirrored { Stop::Rebuilt } else { Stop::LocalWrite }
                    .because("the two have different UUIDs"));
            }
            Some(own) if own.file == theirs.file => {}
            Some(own) => self.follow(&folder, own.file, &theirs.file, round).await?,
        }
        self.mirrored = Some(theirs);
        Ok(())
    }

    async fn vacuum(&mut self, round: &Round) -> Result<(), ClientError> {
        let Some(mirrored) = &self.mirrored else {
            return Ok(());
        };
        let folder = self.folder(mirrored)?;
        let mut vanished = folder.vanished(&folder.source.relative(&mirrored.file)?).await?;
        if vanished.is_empty() {
            return Ok(());
        }
        let needed =
            folder.target.files(&folder.target.metadata(&mirrored.file).await?, None).await?;
        vanished.retain(|path| !needed.iter().any(|kind| kind.contains(path)));
        // The catalog protects its tables' files even from the root key.
        let own = &self.mirror.transfer.target;
        let vended = self.catalogs.target.vended_credentials(&self.item).await;
        let vended = vended.map(|keys| S3::new(own.store().with_session(keys)));
        folder.delete_with(vended.as_ref().unwrap_or(own), &vanished, round).await
    }
}
