//! Finds foreign tables, which the catalog does not know, inside a table's location. Their files
//! must not be deleted.

use super::folders::Folders;
use super::site::Site;
use super::walk::if_readable;
use crate::api::CatalogApi;
use crate::error::{Error, Kind};
use crate::files::Origin;
use lakeport_iceberg_format::TableMetadata;
use lakeport_object::{ListObjects, ObjectInfo};
use lakeport_table_read::{TableKind, table_of_marker};
use std::collections::HashSet;
use std::ops::RangeInclusive;
use uuid::Uuid;

const PAGE: u32 = 1_000;

/// The most tables in subfolders that are tracked, at up to a kilobyte each.
const NESTED_MAX: usize = 100_000;

/// How catalogs and Hadoop tables name the first metadata file of a table.
const FIRST_METADATA: [&str; 3] = ["00000-", "v0.", "v1."];

/// The other tables in one location.
#[derive(Default)]
pub struct OtherTables {
    /// A table in the same folder, with the newest of its metadata files that was seen.
    pub sharing: Option<(TableKind, ObjectInfo)>,
    /// First metadata files that were read and are the table's own.
    pub(crate) own_first: HashSet<String>,
    /// Key prefixes of tables in subfolders.
    nested: HashSet<String>,
}

impl OtherTables {
    /// Lists the location. `own` is the range of the bucket's commit order in which objects may
    /// belong to the table. Fails if the location holds too many tables.
    pub async fn find(
        api: &CatalogApi,
        site: Site<'_>,
        table: Uuid,
        folders: &Folders,
        own: RangeInclusive<u64>,
    ) -> Result<Self, Error> {
        let prefix = format!("{}/", site.location.key());
        let mut request = ListObjects::new(site.bucket, prefix.clone(), PAGE);
        let mut found = Self::default();
        loop {
            let page = site.engine.list_objects(&request).await;
            let page = page.map_err(|error| Error::of_file(&error, &site.location.url()))?;
            for object in page.objects {
                let name = folders.name_in(site.location, &object.key);
                match name.and_then(table_of_marker) {
                    None => {}
                    Some((_, TableKind::Iceberg)) if folders.is_metadata(&object.key) => {
                        if !own.contains(&object.commit_order) {
                            continue;
                        }
                        found.check_identity(api, site, table, object).await?;
                    }
                    Some(("", kind)) => found.note_sharing(kind, object),
                    Some((folder, _)) => drop(found.nested.insert(format!("{prefix}{folder}"))),
                }
            }
            if found.nested.len() > NESTED_MAX {
                let url = site.location.url();
                let message = format!("{url} holds more than {NESTED_MAX} other tables");
                return Err(Error::invalid(message));
            }
            match page.next_after {
                Some(next) => request.after = next,
                None => break,
            }
        }
        // Commit orders of different key ranges don't say which file came first, so that table may
        // name any file.
        if let Some((_, newest)) = &mut found.sharing
            && site.engine.has_ranges(site.bucket)
        {
            newest.commit_order = u64::MAX;
        }
        Ok(found)
    }

    /// Detects a table that another catalog created in the same folder, by the UUID in its first
    /// metadata file. Later files are not read.
    async fn check_identity(
        &mut self,
        api: &CatalogApi,
        site: Site<'_>,
        table: Uuid,
        object: ObjectInfo,
    ) -> Result<(), Error> {
        let name = object.key.rsplit('/').next().unwrap_or_default();
        if !FIRST_METADATA.iter().any(|start| name.starts_with(start)) {
            return Ok(());
        }
        let url = format!("s3://{}/{}", site.location.bucket(), object.key);
        let read = api.files.read(site.bucket, &url, Origin::Foreign, TableMetadata::parse_foreign);
        let loaded = match read.await {
            // The file was deleted since it was listed.
            Err(error) if error.kind == Kind::NoSuchFile => return Ok(()),
            read => if_readable(read)?,
        };
        match loaded.map(|loaded| loaded.metadata.uuid()) {
            Some(Some(uuid)) if uuid == table => drop(self.own_first.insert(object.key)),
            // The file predates table UUIDs.
            Some(None) => {}
            // An unreadable file may belong to another table.
            Some(Some(_)) | None => self.note_sharing(TableKind::Iceberg, object),
        }
        Ok(())
    }

    fn note_sharing(&mut self, kind: TableKind, object: ObjectInfo) {
        let known = self.sharing.as_ref();
        if known.is_none_or(|(_, newest)| newest.commit_order < object.commit_order) {
            self.sharing = Some((kind, object));
        }
    }

    /// Whether the key is in the folder of a table in a subfolder.
    pub fn is_nested(&self, key: &str) -> bool {
        let mut ends = key.match_indices('/');
        !self.nested.is_empty() && ends.any(|(end, _)| self.nested.contains(&key[..=end]))
    }
}
