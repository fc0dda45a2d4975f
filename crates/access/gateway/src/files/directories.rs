//! Folders that recipients read and list over S3: volumes, and Delta tables that are shared with directory access.
//!
//! The credentials carry the same grant as data-file URLs, and what they open is looked up at every request. So they end
//! with the recipient's credential, its grant on the share, and the table or volume as it is shared now.

use crate::authn::principal::RecipientInfo;
use crate::authn::sessions::TemporaryCredentials;
use crate::authz::authorize::Denied;
use crate::authz::resource::{Context, Resource};
use crate::authz::vending::{VendError, counted};
use crate::files::grant::Grant;
use crate::gateway::Gateway;
use futures::future::BoxFuture;
use lakeport_iam::Action;
use lakeport_metadata::Freshness;
use lakeport_metadata::control::{ControlView, ReadError, SharedTable, TableSource, Volume};
use uuid::Uuid;

/// A table or a volume, as it is shared now.
#[derive(Clone, Copy, Debug)]
pub struct SharedAsset {
    pub share: Uuid,
    pub id: Uuid,
    pub generation: u64,
}

/// A folder that recipients may read and list.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Directory {
    bucket: String,
    /// Without slashes at the ends; empty for a whole bucket.
    prefix: String,
    /// Folders with further files of a table, as `s3://BUCKET/PREFIX`. They may belong to another table, so they can't be
    /// listed and no Delta log in them can be read.
    pub auxiliary: Vec<String>,
}

/// Whether a path is a folder itself or lies in it. Clients send HEAD for a folder's own name before they list it.
fn is_within(folder: &str, path: &str) -> bool {
    let rest = path.strip_prefix(folder);
    folder.is_empty() || rest.is_some_and(|rest| rest.is_empty() || rest.starts_with('/'))
}

impl Directory {
    fn new(bucket: &str, location: &str, auxiliary: Vec<String>) -> Self {
        Self { bucket: bucket.to_owned(), prefix: location.trim_matches('/').to_owned(), auxiliary }
    }

    /// The folder of a table, if its owner allows directory access, withholds nothing of it, and the table is still there.
    pub fn of_table(table: &SharedTable) -> Option<Self> {
        let options = &table.options;
        let is_gone = options.lineage.as_ref().is_some_and(|lineage| lineage.pending.is_some());
        let is_open =
            !is_gone && options.directory_access && table.shares_everything() && !options.rewrite;
        match &table.source {
            TableSource::Delta { bucket, location, .. } if is_open => {
                Some(Self::new(bucket, location, options.allowed_locations.clone()))
            }
            _ => None,
        }
    }

    pub fn of_volume(volume: &Volume) -> Self {
        Self::new(&volume.bucket, &volume.location, Vec::new())
    }

    fn of_grant(view: &ControlView, grant: &Grant) -> Result<Option<Self>, ReadError> {
        let is_granted =
            |id, generation| (id, generation) == (grant.table_id, grant.table_generation);
        Ok(if let Some(table_ref) = view.table_by_id(grant.table_id)? {
            let table = view.table(table_ref.share, &table_ref.schema, &table_ref.name)?;
            let table = table.filter(|table| is_granted(table.id, table.generation));
            table.and_then(|table| Self::of_table(&table))
        } else if let Some(table_ref) = view.volume_by_id(grant.table_id)? {
            let volume = view.volume(table_ref.share, &table_ref.schema, &table_ref.name)?;
            let volume = volume.filter(|volume| is_granted(volume.id, volume.generation));
            volume.map(|volume| Self::of_volume(&volume))
        } else {
            None
        })
    }

    /// `s3://BUCKET/PREFIX`
    pub fn uri(&self) -> String {
        let uri = format!("s3://{}/{}", self.bucket, self.prefix);
        uri.trim_end_matches('/').to_owned()
    }

    /// The folder or auxiliary folder that a URI is in.
    pub fn location_of(&self, uri: &str) -> Option<String> {
        let (scheme, path) = uri.split_once("://")?;
        if !matches!(scheme, "s3" | "s3a" | "s3n") || path.split('/').any(|part| part == "..") {
            return None;
        }
        let uri = format!("s3://{path}");
        let mut folders = std::iter::once(self.uri()).chain(self.auxiliary.iter().cloned());
        folders.find(|folder| is_within(folder, &uri))
    }

    fn allows(&self, action: Action, resource: &Resource, listed: Option<&str>) -> bool {
        match (action, resource) {
            (Action::GetObject, Resource::Object { bucket, key }) => {
                let is_auxiliary = || {
                    let uri = format!("s3://{bucket}/{key}");
                    self.auxiliary.iter().any(|folder| is_within(folder, &uri))
                        && !key.split('/').any(|part| part == "_delta_log")
                };
                (*bucket == self.bucket && is_within(&self.prefix, key)) || is_auxiliary()
            }
            (Action::ListBucket, Resource::Bucket(bucket)) => {
                // Without its slash, the folder's name is the beginning of its neighbours' too.
                let is_inside =
                    |listed: &str| listed != self.prefix && is_within(&self.prefix, listed);
                *bucket == self.bucket && (self.prefix.is_empty() || listed.is_some_and(is_inside))
            }
            (Action::GetBucketLocation, Resource::Bucket(bucket)) => *bucket == self.bucket,
            _ => false,
        }
    }
}

impl Gateway {
    /// Makes credentials for the [`Directory`] of a table or volume, good for an hour unless the
    /// recipient's credential ends before. Each error is counted.
    pub fn vend_directory<'a>(
        &'a self,
        recipient: &'a RecipientInfo,
        context: &'a Context,
        asset: SharedAsset,
    ) -> BoxFuture<'a, Result<TemporaryCredentials, VendError>> {
        Box::pin(async move {
            let grant = Grant {
                token_id: recipient.token_id,
                share_id: asset.share,
                table_id: asset.id,
                table_generation: asset.generation,
                commit_order: 0,
                query_id: self.query_id(None),
                properties_epoch: recipient.attributes.epoch,
                client: Some(recipient.address),
            };
            counted(self.vend_for(&grant, recipient, context).await)
        })
    }

    /// Whether a grant, which was found to hold, opens a directory for this request. Credentials may be as new as the
    /// directory, but the check of their grant has brought this node's state up to date.
    pub(crate) async fn directory_allows(
        &self,
        grant: &Grant,
        action: Action,
        resource: &Resource,
        context: &Context,
    ) -> Result<bool, Denied> {
        let view = self.metadata.control(Freshness::Confirmed).await;
        let view =
            view.map_err(|_| Denied::unavailable("share metadata is temporarily unavailable"))?;
        let directory = Directory::of_grant(&view, grant);
        let directory =
            directory.map_err(|_| Denied::unavailable("failed to read share metadata"))?;
        let listed = context.prefix.as_deref();
        Ok(directory.is_some_and(|directory| directory.allows(action, resource, listed)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_directory_opens_its_folder_and_nothing_beside_it() {
        let directory = Directory::new("lake", "a/t/", vec!["s3://other/source".to_owned()]);
        let may = |action, bucket: &str, key: &str| {
            let bucket = bucket.to_owned();
            let key = key.to_owned();
            directory.allows(action, &Resource::Object { bucket, key }, None)
        };
        for (bucket, key, expected) in [
            ("lake", "a/t/_delta_log/0.json", true),
            ("lake", "a/t2/x", false),
            ("lake", "a/x", false),
            ("other", "a/t/x", false),
            ("other", "source/x.parquet", true),
            ("other", "source2/x.parquet", false),
            ("other", "source/_delta_log/0.json", false),
        ] {
            assert_eq!(may(Action::GetObject, bucket, key), expected, "{key}");
            assert!(
                !may(Action::PutObject, bucket, key) && !may(Action::DeleteObject, bucket, key)
            );
        }
        let lists = |bucket: &str, prefix| {
            directory.allows(Action::ListBucket, &Resource::Bucket(bucket.into()), prefix)
        };
        assert!(lists("lake", Some("a/t/")) && lists("lake", Some("a/t/_delta")));
        for prefix in [None, Some(""), Some("a/"), Some("a/t"), Some("a/t2/")] {
            assert!(!lists("lake", prefix), "{prefix:?}");
        }
        assert!(!lists("other", Some("source/")));
    }
}
