//! Reads the metadata files, manifest lists and manifests of a table in one store.

use crate::catalogs::pointer::{Pointer, canonical, original_of, text_of, unreadable};
use crate::engine::is_unavailable;
use crate::mirror::folder::{Side, lacks};
use crate::mirror::rounds::Stop;
use bytes::Bytes;
use lakeport_client::ClientError;
use lakeport_iceberg_format::{
    Entry, ListedManifest, ManifestFile, ManifestReader, Snapshot, StatisticsFile, TableMetadata,
    ViewMetadata, read_listed_manifests,
};
use std::collections::HashSet;

/// Far more than a table of the catalog can have in one snapshot.
const MANIFESTS_MAX: usize = 1_000_000;

/// A metadata file.
pub(super) struct State {
    pub(super) file: String,
    pub(super) table: TableMetadata,
    pub(super) text: Bytes,
}

/// The state of a table's copy.
pub(super) struct Mirrored {
    pub(super) state: State,
    /// The UUID under which it is registered.
    pub(super) uuid: Option<String>,
    /// The ids of the snapshots in the source's file for this state. A revision lacks some of them, and has others.
    pub(super) source_snapshots: HashSet<i64>,
    /// The statistics files in the source's file.
    pub(super) source_statistics: HashSet<String>,
}

impl State {
    pub(super) fn parse(file: &str, text: Bytes) -> Result<Self, ClientError> {
        let table = TableMetadata::parse_foreign(&text).map_err(|error| {
            if ViewMetadata::parse(&text).is_err() {
                return unreadable(file, error);
            }
            ClientError::refused(
                409,
                "UnsupportedFormat",
                "it is a view, and only tables are mirrored",
            )
            .with_remedy("leave it out with --exclude")
        })?;
        Ok(Self { file: file.to_owned(), table, text })
    }

    /// The metadata files before this one, oldest first. A catalog need not record them.
    pub(super) fn earlier_files(&self) -> Vec<String> {
        self.table.metadata_log().iter().map(|entry| canonical(&entry.file)).collect()
    }

    pub(super) fn statistics(&self) -> impl Iterator<Item = &StatisticsFile> {
        self.table.statistics().iter().chain(self.table.partition_statistics())
    }

    pub(super) fn pointer(&self) -> Pointer {
        Pointer {
            file: self.file.clone(),
            location: canonical(self.table.location()),
            uuid: self.table.uuid().map(|uuid| uuid.to_string()),
            snapshot: self.table.current_snapshot_id(),
            sequence: self.table.last_sequence_number().unsigned_abs(),
        }
    }
}

impl Mirrored {
    /// `state` is the source's state `original`, or a revision of it.
    pub(super) fn new(state: State, original: Option<&State>, uuid: Option<String>) -> Self {
        let source = original.unwrap_or(&state);
        let source_snapshots = source.table.snapshots().iter().map(|one| one.id).collect();
        let source_statistics = source.statistics().map(|file| file.path().to_owned()).collect();
        Self { state, uuid, source_snapshots, source_statistics }
    }
}

/// Returns `None` for a file that is absent or archived.
pub(super) fn available<T>(read: Result<T, ClientError>) -> Result<Option<T>, ClientError> {
    match read {
        Err(error) if is_unavailable(&error) => Ok(None),
        read => read.map(Some),
    }
}

impl Side {
    /// The path of a URI in the table's location.
    pub(super) fn relative(&self, uri: &str) -> Result<String, ClientError> {
        let location = format!("s3://{}/{}", self.table.bucket, self.table.key(""));
        let path = canonical(uri).strip_prefix(&location).map(str::to_owned);
        path.ok_or_else(|| Stop::Outside.because(uri))
    }

    pub(super) async fn read_uri(&self, uri: &str) -> Result<Bytes, ClientError> {
        Box::pin(self.read(&self.relative(uri)?)).await?.ok_or_else(|| lacks(uri))
    }

    pub(super) async fn state(&self, uri: &str) -> Result<State, ClientError> {
        State::parse(uri, text_of(uri, self.read_uri(uri).await?)?)
    }

    /// Reads the state that the target's catalog has for a copy.
    pub(super) async fn mirrored(&self, copy: &Pointer) -> Result<Mirrored, ClientError> {
        let state = available(self.state(&copy.file).await)?;
        let state =
            state.ok_or_else(|| Stop::LocalWrite.because(&format!("{} was deleted", copy.file)))?;
        let original = match original_of(&copy.file) {
            file if file == copy.file => None,
            file => available(self.state(file).await)?,
        };
        Ok(Mirrored::new(state, original.as_ref(), copy.uuid.clone()))
    }

    pub(super) async fn manifests(
        &self,
        snapshot: &Snapshot,
    ) -> Result<Vec<ListedManifest>, ClientError> {
        let Some(uri) = snapshot.manifest_list() else {
            let listed = |path| ListedManifest {
                manifest: ManifestFile::without_list(path),
                ..ListedManifest::default()
            };
            return Ok(snapshot.manifests().into_iter().map(listed).collect());
        };
        read_listed_manifests(&self.read_uri(uri).await?[..], MANIFESTS_MAX)
            .map_err(|error| unreadable(uri, error))
    }

    /// Calls `visit` for each entry of a manifest.
    pub(super) async fn entries(
        &self,
        manifest: &ManifestFile,
        mut visit: impl FnMut(&Entry<'_>),
    ) -> Result<(), ClientError> {
        let bytes = self.read_uri(&manifest.path).await?;
        let failed = |error| unreadable(&manifest.path, error);
        let mut entries = ManifestReader::open(&bytes[..], manifest).map_err(failed)?;
        while let Some(entry) = entries.next_entry().map_err(failed)? {
            visit(&entry);
        }
        Ok(())
    }

    /// The paths of the data and delete files that a manifest keeps in the table.
    pub(super) async fn live_files(
        &self,
        manifest: &ManifestFile,
    ) -> Result<Vec<String>, ClientError> {
        let mut uris = Vec::new();
        let note =
            |entry: &Entry<'_>| uris.extend(entry.is_live().then(|| entry.file.path.to_owned()));
        self.entries(manifest, note).await?;
        uris.iter().map(|uri| self.relative(uri)).collect()
    }
}
