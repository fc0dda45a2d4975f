//! The files of shared tables as objects: for recipients whose clients read a table's files over S3,
//! with credentials that came with its metadata.
//!
//! Such credentials hang on what URLs of the same files hang on: the recipient's token, its grant on the
//! share, and the shared table as it is shared now. They read, and do nothing else: not even list. Which
//! files there are stands in the table's manifests. Its metadata files they don't open: these tell
//! everything that the table ever was, and the catalog generates another with what is theirs of it.
//!
//! Of a Delta table they open what the catalog has written down of it, and its files by names that stand there
//! ([`crate::files::converted_files`]).

use crate::authn::error::AuthError;
use crate::authn::principal::{Principal, RecipientInfo};
use crate::authn::sessions::TemporaryCredentials;
use crate::authz::authorize::Denied;
use crate::authz::resource::{Context, Resource};
use crate::authz::vending::{VendError, counted};
use crate::files::converted_files::{FileNames, aliased_manifest, converted_part};
use crate::files::current_files::{is_generated_metadata, is_served_from_copies, split_generated};
use crate::files::grant::Grant;
use crate::gateway::Gateway;
use futures::future::BoxFuture;
use lakeport_iam::Action;
use lakeport_metadata::Freshness;
use lakeport_metadata::control::{ControlView, ReadError, SharedTable, TableSource};
use lakeport_proto::control::EntryRow;
use lakeport_types::{ErrorClass, HasClass};
use uuid::Uuid;

impl Gateway {
    /// Makes credentials with which a recipient reads the files of a table in a share, good for an hour
    /// unless their token ends before.
    ///
    /// `context` is that of the request ([`crate::Caller::context`]). `pin` is passed to
    /// [`crate::CurrentFiles`], in the commit order of the grant. Each error is counted.
    pub fn vend_shared<'a>(
        &'a self,
        recipient: &'a RecipientInfo,
        context: &'a Context,
        share: Uuid,
        table: &'a SharedTable,
        pin: u64,
    ) -> BoxFuture<'a, Result<TemporaryCredentials, VendError>> {
        Box::pin(async move {
            let grant = Grant {
                token_id: recipient.token_id,
                share_id: share,
                table_id: table.id,
                table_generation: table.generation,
                // They are for what is written to the table later, too, so the field is free for the pin.
                commit_order: pin,
                query_id: self.query_id(None),
                properties_epoch: recipient.attributes.epoch,
                client: Some(recipient.address),
            };
            counted(self.vend_for(&grant, recipient, context).await)
        })
    }

    pub(crate) async fn vend_for(
        &self,
        grant: &Grant,
        recipient: &RecipientInfo,
        context: &Context,
    ) -> Result<TemporaryCredentials, VendError> {
        if !self.may_vend(context) {
            return Err(VendError::Insecure);
        }
        let holds = self.check_grant(grant).await;
        holds.map_err(|error| match error.class() {
            ErrorClass::Unavailable => VendError::Unavailable,
            _ => VendError::Denied,
        })?;
        Ok(self.new_reader_session(grant, recipient.expires).await?)
    }

    /// Resolves a signed file name or a manifest's alias, which only readers of a shared Delta table may use. Returns
    /// `None` for other principals and other keys.
    pub fn named_file(&self, principal: &Principal, bucket: &str, key: &str) -> Option<String> {
        match principal {
            Principal::TableReader(_) => {
                self.file_names.key_of(bucket, key).or_else(|| aliased_manifest(key))
            }
            _ => None,
        }
    }

    /// Whether an object is still in one of the locations of the Iceberg table that a grant is for. Delta tables have one
    /// location, which never changes.
    pub(crate) async fn check_location(
        &self,
        grant: &Grant,
        bucket: &str,
        key: &str,
    ) -> Result<(), AuthError> {
        for freshness in [Freshness::Confirmed, Freshness::Linearizable] {
            let view = self.metadata.control(freshness).await?;
            let rows = self.grants.rows(&view, grant)?;
            let is_iceberg = |table: &&SharedTable| matches!(table.source, TableSource::Uniform(_));
            let Some(table) = rows.table.as_ref().filter(is_iceberg) else {
                // The check of the grant decides whether the table is still shared.
                return Ok(());
            };
            if table_holding(&view, table, bucket, key)?.is_some() {
                return Ok(());
            }
        }
        metrics::counter!("lakeport_sharing_url_revoked_total").increment(1);
        Err(AuthError::InvalidToken)
    }

    /// Whether credentials for a shared table open an object: a yes from confirmed state, a no from its
    /// source. That their grant holds was found when they were proven.
    pub(crate) async fn may_read_shared(
        &self,
        grant: &Grant,
        action: Action,
        resource: &Resource,
    ) -> Result<(), Denied> {
        let (Action::GetObject, Resource::Object { bucket, key }) = (action, resource) else {
            let reason = "credentials for a shared table read its files and do nothing else";
            return Err(Denied::because(reason));
        };
        for freshness in [Freshness::Confirmed, Freshness::Linearizable] {
            let view = self.metadata.control(freshness).await;
            let view =
                view.map_err(|_| Denied::unavailable("table metadata is temporarily unavailable"))?;
            let unknown = || Denied::unavailable("failed to read table metadata");
            let rows = self.grants.rows(&view, grant).map_err(|_| unknown())?;
            if let Some(table) = &rows.table
                && is_file_of(&view, table, bucket, key, &self.file_names).map_err(|_| unknown())?
                && self.is_in_shared_snapshot(&view, table, grant, key).await.ok_or_else(unknown)?
            {
                return Ok(());
            }
        }
        Err(Denied::because("the file is not part of the shared table"))
    }
}

/// Whether an object is one that the readers of a shared table need.
fn is_file_of(
    view: &ControlView,
    table: &SharedTable,
    bucket: &str,
    key: &str,
    names: &FileNames,
) -> Result<bool, ReadError> {
    if is_served_from_copies(table, key) {
        // No object is read for such a key. The name of a copy is verified when it is served.
        return Ok(bucket == table.source.bucket() && split_generated(key).is_some());
    }
    if let TableSource::Delta { bucket: own, location, .. } = &table.source {
        return Ok(own == bucket && is_visible(names, bucket, location, key));
    }
    let table = table_holding(view, table, bucket, key)?;
    let path = format!("s3://{bucket}/{key}");
    let facts = table.and_then(|table| table.facts);
    let is_for_readers = !is_metadata_file(key) || is_generated_metadata(key);
    Ok(facts.is_some_and(|facts| path != facts.metadata_location) && is_for_readers)
}

/// The table behind a shared one, if an object is in one of its locations.
fn table_holding(
    view: &ControlView,
    shared: &SharedTable,
    bucket: &str,
    key: &str,
) -> Result<Option<EntryRow>, ReadError> {
    let Some((warehouse, table)) = view.entry_for_recipients(shared)? else {
        return Ok(None);
    };
    let Ok(warehouse) = Uuid::from_slice(&warehouse.warehouse_id) else {
        return Ok(None);
    };
    let holds = view.may_read(warehouse, &table, &format!("s3://{bucket}/{key}"))?;
    Ok(holds.then_some(table))
}

/// Whether a key is one that clients of Iceberg know of a Delta table: the name of a file, or an object that names some.
fn is_visible(names: &FileNames, bucket: &str, table: &str, key: &str) -> bool {
    let is_part = converted_part(table, key).is_some_and(|part| !part.is_empty());
    is_part
        && (names.key_of(bucket, key).is_some()
            || key.ends_with(".avro")
            || split_generated(key).is_some())
}

/// Whether an object has the name of a metadata file, of now or of before, packed or not.
fn is_metadata_file(key: &str) -> bool {
    let name = key.rsplit('/').next().unwrap_or(key).to_ascii_lowercase();
    let plain = name.strip_suffix(".gz").unwrap_or(&name);
    plain.ends_with(".json")
}

#[cfg(test)]
mod tests {
    use super::is_metadata_file;

    #[test]
    fn names_of_metadata_files() {
        for metadata in [
            "t/metadata/00001-x.metadata.json",
            "t/metadata/00001-x.gz.metadata.json",
            "t/metadata/v3.metadata.json.gz",
            "t/V3.METADATA.JSON",
            "table.json",
        ] {
            assert!(is_metadata_file(metadata), "{metadata}");
        }
        for other in [
            "t/metadata/snap-1.avro",
            "t/data/kind=a.json/0.parquet",
            "t/data/x.json.parquet",
            "t/metadata/1.stats",
            "t/",
        ] {
            assert!(!is_metadata_file(other), "{other}");
        }
    }
}
