//! The last step of `lakeport table erase-deleted`: the data files are deleted, and now all their traces go.
//!
//! It is safe to repeat. What it can't remove is recorded with the erasure, which is then never reported as complete.

mod readers;
mod redaction;

use crate::error::AdminError;
use crate::json::Body;
use crate::router::Admin;
use axum::Json;
use axum::extract::{Path, State};
use lakeport_admin_api as api;
use lakeport_catalog::extension::delete_exact_version;
use lakeport_gateway::{Caller, Resource};
use lakeport_iam::Action;
use lakeport_metadata::Freshness;
use lakeport_metadata::control::{ControlView, TableLocations};
use lakeport_object::{BucketHandle, ListUploads, ListVersions, ObjectInfo};
use lakeport_proto::control::ErasureRow;
use lakeport_sharing_history::locations_of;
use lakeport_table_read::{At, TableRef};
use std::collections::BTreeSet;

const PAGE: u32 = 1_000;
/// The reasons that are recorded in control state, and the characters of each.
const LEFT_MAX: (usize, usize) = (16, 600);

struct Run<'a> {
    admin: &'a Admin,
    caller: &'a Caller,
    bucket: BucketHandle,
    is_dry: bool,
    takes_uncommitted: bool,
    done: api::TableErasure,
}

fn unavailable(error: impl std::fmt::Display) -> AdminError {
    AdminError::unavailable(format!("the erasure is not finished: {error}"))
        .with_remedy("run it again")
}

pub(crate) async fn erase(
    State(admin): State<Admin>,
    caller: Caller,
    Path(name): Path<String>,
    body: Body<api::TableErasureSpec>,
) -> Result<Json<api::TableErasure>, AdminError> {
    caller.authorize(&Resource::Bucket(name.clone())).await?;
    let spec = body.parse()?;
    let view = admin.control(Freshness::Linearizable).await?;
    if view.is_read_only() {
        return Err(lakeport_metadata::MetadataError::ReadOnly.into());
    }
    let bucket = crate::buckets::find(&admin, &name).await?;
    let done = api::TableErasure { left: spec.left.clone(), ..Default::default() };
    let mut run = Run {
        admin: &admin,
        caller: &caller,
        bucket,
        is_dry: spec.dry_run,
        takes_uncommitted: spec.uncommitted,
        done,
    };
    let folders = run.folders_of(&view, &spec).await?;
    let held_back = held_back_shares(&view, &folders)?;
    drop(view);
    if !spec.dry_run {
        crate::request::confirm(
            "This erases the table's earlier versions, and all that was deleted in its folder, for good.",
        )?;
    }
    // The files that promised changes need are still retained.
    let followers = admin.sharing.change_keeper.keep(&folders, spec.dry_run).await;
    Box::pin(readers::report(&caller, followers.map_err(unavailable)?, &mut run.done)).await?;
    for folder in &folders {
        Box::pin(run.clear(folder, spec.location.is_some(), &held_back)).await?;
    }
    let left: Vec<String> = run
        .done
        .left
        .iter()
        .take(LEFT_MAX.0)
        .map(|why| why.chars().take(LEFT_MAX.1).collect())
        .collect();
    for folder in folders.iter().filter(|_| !spec.dry_run) {
        let row = ErasureRow {
            bucket: name.clone(),
            prefix: folder.key(""),
            spares_promised: true,
            left: left.clone(),
            ..ErasureRow::default()
        };
        run.done.erasures.push(crate::recovery_window::erase(&admin, row).await?);
    }
    Ok(Json(run.done))
}

/// The names of the pinned and delayed shares with a table in these folders.
fn held_back_shares(view: &ControlView, folders: &[TableRef]) -> Result<String, AdminError> {
    let mut names = BTreeSet::new();
    view.for_each_held_back_table(|share, table| {
        let is_inside = |(bucket, location): &(String, String)| {
            folders.iter().any(|folder| {
                folder.bucket == *bucket && format!("{location}/").starts_with(&folder.key(""))
            })
        };
        if locations_of(view, &table).unwrap_or_default().iter().any(is_inside) {
            names.insert(share.name.clone());
        }
    })?;
    Ok(Vec::from_iter(names).join(", "))
}

impl Run<'_> {
    async fn folders_of(
        &mut self,
        view: &ControlView,
        spec: &api::TableErasureSpec,
    ) -> Result<Vec<TableRef>, AdminError> {
        let bucket = self.bucket.name.as_str();
        match (&spec.location, &spec.table) {
            (Some(location), None) => {
                let table = TableRef::new(bucket, location);
                self.authorize(Action::PutObject, &table.key("_delta_log/")).await?;
                match self.admin.tables.open(&table, At::Latest).await {
                    Err(lakeport_table_read::Error::NotATable { .. }) => {
                        Err(AdminError::no_such("NoSuchTable", "table", location))
                    }
                    opened => opened.map(|_| vec![table]).map_err(crate::error::of_storage),
                }
            }
            (None, Some(name)) => {
                let found = view.shared_entry(&lakeport_sharing_policy::access::lineage::named(
                    bucket,
                    &spec.namespace,
                    name,
                ))?;
                let locations = TableLocations::of(
                    &found.ok_or_else(|| AdminError::no_such("NoSuchTable", "table", name))?.1,
                );
                self.authorize(Action::PutObject, &format!("{}/metadata/", locations.current()))
                    .await?;
                let added = locations.iter().filter(|(_, kind)| !kind.is_owned());
                self.done.left.extend(added.map(|(key, _)| {
                    format!("files in the added location '{key}': delete those that the table no longer has, and run `lakeport admin erase` on them")
                }));
                Ok(locations
                    .owned()
                    .into_iter()
                    .map(|folder| TableRef::new(bucket, folder))
                    .collect())
            }
            _ => Err(AdminError::invalid("give either a location or a table")),
        }
    }

    async fn authorize(&self, action: Action, key: &str) -> Result<(), AdminError> {
        let object = Resource::Object { bucket: self.bucket.name.to_string(), key: key.to_owned() };
        Ok(self.caller.authorize_also(action, &object).await?)
    }

    async fn delete(&self, object: &ObjectInfo) -> Result<(), AdminError> {
        self.authorize(Action::DeleteObjectVersion, &object.key).await?;
        let items = Vec::from_iter(delete_exact_version(object).filter(|_| !self.is_dry));
        if !items.is_empty() {
            self.admin
                .engine
                .delete_many(&self.bucket, items, &object.owner)
                .await?
                .pop()
                .transpose()?;
        }
        Ok(())
    }

    async fn clear(
        &mut self,
        folder: &TableRef,
        is_delta: bool,
        held_back: &str,
    ) -> Result<(), AdminError> {
        let sharing = &self.admin.sharing;
        let prefix = folder.key("");
        if !self.is_dry {
            Box::pin(self.redact_all(folder, is_delta)).await?;
        }
        self.delete_noncurrent(&prefix).await?;
        self.abort_uploads(&prefix).await?;
        let mut is_held = !held_back.is_empty();
        if !self.is_dry {
            sharing
                .history
                .retention
                .withhold_earlier_bounds(&folder.bucket, &prefix)
                .await
                .map_err(unavailable)?;
            sharing
                .history
                .retention
                .release_unpublished(&self.bucket, &prefix)
                .await
                .map_err(unavailable)?;
            sharing
                .history
                .erasure
                .erase_copies_under(&folder.bucket, &prefix)
                .await
                .map_err(unavailable)?;
            is_held = is_held && self.retains_rows(&prefix, is_delta).await?;
        }
        self.done.left.extend(is_held.then(|| {
            format!("files of the versions that pinned or delayed shares still serve ({held_back}): publish the shares, or wait for their delay")
        }));
        Ok(())
    }

    /// An Iceberg table's metadata files have no values of rows.
    async fn retains_rows(&self, prefix: &str, is_delta: bool) -> Result<bool, AdminError> {
        let mut after = None;
        loop {
            let page =
                self.admin.engine.list_retained(&self.bucket, prefix, after.as_ref()).await?;
            let has_rows = page.objects.iter().any(|object| {
                !object.delete_marker && (is_delta || !object.key.contains(".metadata.json"))
            });
            after = page.next;
            if has_rows || after.is_none() {
                return Ok(has_rows);
            }
        }
    }

    /// A job that failed may have left parts with the rows, and a running one may be writing them.
    async fn abort_uploads(&mut self, prefix: &str) -> Result<(), AdminError> {
        let engine = &self.admin.engine;
        let mut n_left = 0;
        let mut next = Some(Default::default());
        while let Some((key_marker, upload_marker)) = next {
            let request = ListUploads {
                bucket: &self.bucket,
                prefix: prefix.to_owned(),
                delimiter: String::new(),
                key_marker,
                upload_marker,
                max_uploads: PAGE,
            };
            let page = engine.list_uploads(&request).await?;
            for upload in page.uploads {
                if !self.takes_uncommitted {
                    n_left += 1;
                } else if !self.is_dry {
                    self.authorize(Action::AbortMultipartUpload, &upload.key).await?;
                    let key = lakeport_types::ObjectKey::new(upload.key).map_err(unavailable)?;
                    engine
                        .abort_upload(&self.bucket, &key, upload.upload)
                        .await
                        .map_err(unavailable)?;
                }
            }
            next = page.next;
        }
        self.done.left.extend((n_left > 0).then(|| {
            format!(
                "{n_left} incomplete multipart uploads: if nobody is writing, pass --uncommitted"
            )
        }));
        Ok(())
    }

    async fn delete_noncurrent(&mut self, prefix: &str) -> Result<(), AdminError> {
        let engine = &self.admin.engine;
        let mut n_locked = 0;
        let mut next = Some(Default::default());
        while let Some((key_marker, version_marker)) = next {
            let request = ListVersions {
                bucket: &self.bucket,
                prefix: prefix.to_owned(),
                delimiter: String::new(),
                key_marker,
                version_marker,
                max_keys: PAGE,
            };
            let page = engine.list_versions(&request).await?;
            for version in
                page.versions.iter().filter(|version| !version.is_latest && !version.delete_marker)
            {
                if engine.is_locked(version) {
                    n_locked += 1;
                } else {
                    self.delete(version).await?;
                    self.done.deleted_versions += 1;
                }
            }
            next = page.next;
        }
        self.done.left.extend((n_locked > 0).then(|| format!("{n_locked} noncurrent versions that Object Lock protects: wait for their locks to end")));
        Ok(())
    }
}
