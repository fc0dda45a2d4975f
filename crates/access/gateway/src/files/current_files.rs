//! Which files the credentials for a table open when its history is withheld, and its files that are no objects.

use crate::files::grant::Grant;
use crate::files::shared_files::table_of;
use crate::files::virtual_files::VirtualFile;
use crate::gateway::Gateway;
use async_trait::async_trait;
use bytes::Bytes;
use futures::future::BoxFuture;
use lakeport_metadata::Freshness;
use lakeport_metadata::control::{ControlView, SharedTable};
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

/// Knows the files of a table's snapshots. The catalog implements it, because it takes reading manifests.
#[async_trait]
pub trait CurrentFiles: Send + Sync {
    /// Whether an object of the table's bucket belongs to the Iceberg snapshot or Delta version that the grant pins, or to one of the
    /// latest after it. `None` if that can't be found out now.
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
}

impl Gateway {
    /// Until this is called, credentials for a table whose history is withheld open nothing.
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
        Box::pin(async move {
            let view = self.metadata.control(Freshness::Linearizable).await;
            let view = view.map_err(|error| error.class())?;
            let table = table_of(&view, grant).map_err(|error| error.class())?;
            let files = self.current_files.read().as_ref().and_then(Weak::upgrade);
            let (files, table) = files.zip(table).ok_or(ErrorClass::NotFound)?;
            let file = files.generate(&view, grant, &table, key, user_agent).await?;
            if let GeneratedFile::Copy { file, .. } = &file {
                let (bucket, key) = file.source();
                self.check_location(grant, bucket, key).await.map_err(|error| error.class())?;
            }
            Ok(file)
        })
    }

    /// As [`CurrentFiles::contains`]; always true if the whole history is shared.
    pub(crate) async fn is_in_shared_history(
        &self,
        view: &ControlView,
        table: &SharedTable,
        grant: &Grant,
        key: &str,
    ) -> Option<bool> {
        if table.has_all_versions() || table.is_filtered() || is_generated_metadata(key) {
            return Some(true);
        }
        let files = self.current_files.read().as_ref().and_then(Weak::upgrade);
        match files {
            Some(files) => files.contains(view, table, grant, key).await,
            None => Some(false),
        }
    }
}
