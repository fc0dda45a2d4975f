//! Decides which files the credentials for a shared table open, and serves those that are no objects.

use crate::files::converted_files::CONVERTED_FOLDER;
use crate::files::grant::Grant;
use crate::files::virtual_files::VirtualFile;
use crate::gateway::Gateway;
use async_trait::async_trait;
use bytes::Bytes;
use futures::future::BoxFuture;
use lakeport_metadata::Freshness;
use lakeport_metadata::control::{ControlView, SharedTable};
use lakeport_proto::control::EntryRow;
use lakeport_types::{ErrorClass, HasClass};
use std::sync::Weak;

/// The folder of recipients' metadata files, and of manifests that the store could not write. It has no objects: any node generates them on request.
pub const GENERATED_FOLDER: &str = ".lakeport-generated";

/// A key or URI in a [`GENERATED_FOLDER`], as the parts before and after that folder.
pub fn split_generated(key: &str) -> Option<(&str, &str)> {
    let (before, after) = key.rsplit_once(GENERATED_FOLDER)?;
    before.strip_suffix('/').zip(after.strip_prefix('/'))
}

/// Whether a key is that of a metadata file for recipients. Only the catalog can make a name that has content.
pub fn is_generated_metadata(key: &str) -> bool {
    split_generated(key).is_some_and(|(_, name)| name.ends_with(".metadata.json"))
}

/// Whether a key can only be that of a generated file of the table's copies. A restricted table has
/// no other files, and a Delta table has them if Iceberg clients would misread its own.
pub fn is_served_from_copies(table: &SharedTable, key: &str) -> bool {
    let folder = split_generated(key).and_then(|(folder, _)| folder.strip_prefix(CONVERTED_FOLDER));
    let id = folder.and_then(|folder| folder.strip_prefix('/'));
    table.is_filtered() || id.is_some_and(|id| id.parse() == Ok(table.id))
}

/// A file in a [`GENERATED_FOLDER`].
pub enum GeneratedFile {
    /// Metadata, a manifest or a manifest list.
    Metadata(Bytes),
    /// The rewritten copy of a data file.
    Copy {
        file: Box<dyn VirtualFile>,
        /// The MD5 of that.
        etag: String,
    },
}

/// Knows the files of a table's snapshots. The Iceberg endpoint implements it, because it takes reading manifests.
#[async_trait]
pub trait CurrentFiles: Send + Sync {
    /// Whether an object of the table's bucket is named by a snapshot that the grant's holder may read. Without history, that is
    /// the one that the grant pins, or one of the latest after it. `None` if that can't be found out now.
    async fn contains(
        &self,
        view: &ControlView,
        table: &SharedTable,
        grant: &Grant,
        key: &str,
    ) -> Option<bool>;

    /// The bytes of a key in a [`GENERATED_FOLDER`] of the table. Fails with
    /// [`ErrorClass::InvalidInput`] if this client would misread the file.
    async fn generate(
        &self,
        view: &ControlView,
        grant: &Grant,
        table: &SharedTable,
        key: &str,
        user_agent: &str,
    ) -> Result<GeneratedFile, ErrorClass>;

    /// As [`Self::generate`], for a key in the [`crate::ENTRY_FOLDER`] of a Delta table of the catalog, and for a principal who
    /// may read all of that table.
    async fn generate_for_entry(
        &self,
        view: &ControlView,
        warehouse: &str,
        entry: &EntryRow,
        key: &str,
        user_agent: &str,
    ) -> Result<GeneratedFile, ErrorClass>;
}

impl Gateway {
    /// Until this is called, credentials for a shared table open no object.
    pub fn set_current_files(&self, files: Weak<dyn CurrentFiles>) {
        *self.current_files.write() = Some(files);
    }

    /// As [`CurrentFiles::generate`], for credentials that were allowed to read the key.
    pub fn generated_file<'a>(
        &'a self,
        grant: &'a Grant,
        key: &'a str,
        user_agent: &'a str,
    ) -> BoxFuture<'a, Result<GeneratedFile, ErrorClass>> {
        let generate = move |freshness| async move {
            let view = self.metadata.control(freshness).await;
            let view = view.map_err(|error| error.class())?;
            let rows = self.grants.rows(&view, grant).map_err(|error| error.class())?;
            let files = self.current_files.read().as_ref().and_then(Weak::upgrade);
            let (files, table) = files.zip(rows.table.as_ref()).ok_or(ErrorClass::NotFound)?;
            let file = files.generate(&view, grant, table, key, user_agent).await?;
            if let GeneratedFile::Copy { file, .. } = &file {
                let (bucket, key) = file.source();
                self.check_location(grant, bucket, key).await.map_err(|error| error.class())?;
            }
            Ok(file)
        };
        Box::pin(async move {
            // The name of a data file fixes its bytes. Metadata depends on what a load at another node has just recorded.
            if key.ends_with(".parquet") {
                match generate(Freshness::Confirmed).await {
                    Err(ErrorClass::NotFound | ErrorClass::Forbidden) => {}
                    found => return found,
                }
            }
            generate(Freshness::Linearizable).await
        })
    }

    /// Asks [`CurrentFiles::contains`], unless the key is verified when its file is generated.
    pub(crate) async fn is_in_shared_snapshot(
        &self,
        view: &ControlView,
        table: &SharedTable,
        grant: &Grant,
        key: &str,
    ) -> Option<bool> {
        if is_served_from_copies(table, key) || is_generated_metadata(key) {
            return Some(true);
        }
        let files = self.current_files.read().as_ref().and_then(Weak::upgrade);
        match files {
            Some(files) => files.contains(view, table, grant, key).await,
            None => Some(false),
        }
    }
}
