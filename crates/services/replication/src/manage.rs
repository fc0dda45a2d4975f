//! Adds, changes and removes replicas.

use crate::config::{self, REPLICA, ReplicaConfig, removal};
use crate::error::{Error, Result};
use crate::node::{Replication, map_of};
use crate::target::{Archive, HEAD, Remote};
use crate::wire::{CopyHead, PROTOCOL};
use futures::future::BoxFuture;
use lakeport_admin_api as api;
use lakeport_backup::Location;
use lakeport_metadata::control::limits::SEALED_BYTES_MAX;
use lakeport_metadata::control::{ControlView, basis_absent, basis_revision};
use lakeport_object::GetRequest;
use lakeport_proto::control::{Basis, PutSealedSecret, SiteRow};
use lakeport_types::{BucketName, ErrorClass, HasClass, ObjectKey, TimestampMs};

/// Each reads every new object once more.
const REPLICAS_MAX: usize = 8;

impl Replication {
    /// Starts to replicate. Everything is checked before either side changes. Fails if the replica
    /// is wrong, not empty or unreachable, or if this store is no primary.
    pub fn add_replica<'a>(
        &'a self,
        name: &'a str,
        spec: api::ReplicaSpec,
    ) -> BoxFuture<'a, Result<()>> {
        Box::pin(async move {
            let view = self.upgraded_view().await?;
            let config = self.validate(&view, name, &spec)?;
            let put = PutSealedSecret {
                based_on: basis_absent(),
                ..self.sealed(&format!("{REPLICA}{name}"), &config)
            };
            if prost::Message::encoded_len(&put) > SEALED_BYTES_MAX {
                return Err(Error::new(
                    "InvalidArgument",
                    "too many buckets are named",
                    "replicate the whole store",
                ));
            }
            let (mut site, cluster) = (view.site()?, map_of(&view)?.cluster.id);
            if site.family.is_empty() {
                site.family = cluster.0.as_bytes().to_vec().into();
            }
            let partial = site.is_partial || !config.buckets.is_empty();
            let prepared = if config.location.is_some() {
                self.prepare_copy(&config, &site, partial, cluster.to_string()).await
            } else {
                let standby = api::StandbySpec {
                    family: hex::encode(&site.family),
                    epoch: site.epoch,
                    cluster: cluster.to_string(),
                    key: config.key.clone(),
                    buckets: config.buckets.clone(),
                    partial,
                    discard_changes: spec.discard_changes,
                };
                Remote::new(self, &config, site.epoch)?
                    .attach(&spec.address, &standby, TimestampMs(self.now_ms()))
                    .await
            };
            prepared.map_err(as_bad_address)?;
            self.set_site(site, false, vec![put]).await
        })
    }

    fn validate(
        &self,
        view: &ControlView,
        name: &str,
        spec: &api::ReplicaSpec,
    ) -> Result<ReplicaConfig> {
        config::check_name(name)?;
        if view.is_read_only() {
            return Err(Error::conflict(
                "a standby can't have replicas",
                "add the replica to the primary, or promote this store",
            ));
        }
        let mut config = ReplicaConfig::of(&spec.address)?;
        let others = self.replicas(view)?;
        let destination = |config: &ReplicaConfig| {
            (config.endpoint.clone(), config.location.as_ref().map(Location::to_string))
        };
        if let Some(other) = others
            .iter()
            .find(|other| other.name() == name || destination(&other.value) == destination(&config))
        {
            return Err(Error::conflict(
                format!("the replica '{}' has this name or address already", other.name()),
                "remove it first; it keeps its data",
            ));
        }
        if others.len() >= REPLICAS_MAX {
            return Err(Error::invalid(format!("a store has at most {REPLICAS_MAX} replicas")));
        }
        for bucket in &spec.buckets {
            if BucketName::is_internal(bucket) || view.bucket(bucket)?.is_none() {
                return Err(Error::new(
                    "NoSuchBucket",
                    format!("bucket '{bucket}' does not exist"),
                    "",
                ));
            }
        }
        config.buckets.clone_from(&spec.buckets);
        config.bandwidth = spec.bandwidth.as_deref().map_or(Ok(0), config::bandwidth)?;
        config.since_ms = self.now_ms();
        if config.location.is_none() {
            config.key = hex::encode(self.random::<32>());
        }
        Ok(config)
    }

    async fn prepare_copy(
        &self,
        config: &ReplicaConfig,
        site: &SiteRow,
        is_partial: bool,
        writer: String,
    ) -> Result<()> {
        lakeport_http::check_new_s3_endpoint(&config.endpoint).await.map_err(Error::invalid)?;
        let archive = Archive::new(self, config, site.epoch)?;
        let is_empty = archive.list("", "", 1).await?.is_empty();
        let remedy = "choose an empty bucket or prefix";
        match archive.head().await? {
            None if is_empty => {}
            None => return Err(Error::conflict("the location is not empty", remedy)),
            Some(head) if head.family != site.family => {
                return Err(Error::conflict("the location has the copy of another store", remedy));
            }
            Some(head) if head.epoch > site.epoch => return Err(Error::superseded(head.epoch)),
            Some(head) if is_partial && !head.is_partial => {
                return Err(Error::conflict(
                    "the location has a copy of all buckets, and would lose the others",
                    remedy,
                ));
            }
            Some(head) if head.epoch == site.epoch && head.writer != writer => {
                return Err(Error::conflict(
                    "another primary of the same epoch writes this copy",
                    remedy,
                ));
            }
            Some(_) => check_selection(
                &config.buckets,
                archive.buckets().await?.into_iter().map(|bucket| bucket.row.name),
            )?,
        }
        archive
            .write(
                HEAD,
                &CopyHead {
                    protocol: PROTOCOL,
                    writer,
                    family: site.family.clone(),
                    epoch: site.epoch,
                    is_partial,
                },
            )
            .await?;
        if is_empty
            && let Some(Location::S3 { bucket, .. }) = &config.location
            && self.has_object(bucket, archive.path(HEAD).as_ref()).await?
        {
            archive.delete(HEAD).await?;
            return Err(Error::new(
                "InvalidArgument",
                "the location is in this store, and would be lost with it",
                "choose another S3 endpoint",
            ));
        }
        Ok(())
    }

    async fn has_object(&self, bucket: &str, key: &str) -> Result<bool> {
        let (Ok(bucket), Ok(key)) = (BucketName::new(bucket), ObjectKey::new(key)) else {
            return Ok(false);
        };
        let engine = &self.deps.engine;
        match async { engine.head(&GetRequest::new(&engine.bucket(&bucket).await?, key)).await }
            .await
        {
            Ok(_) => Ok(true),
            Err(error) if error.class() == ErrorClass::NotFound => Ok(false),
            Err(error) => Err(error.into()),
        }
    }

    pub fn update_replica<'a>(
        &'a self,
        name: &'a str,
        change: api::ReplicaChange,
        based_on: Option<Basis>,
    ) -> BoxFuture<'a, Result<()>> {
        Box::pin(async move {
            let mut stored = self.replica(&self.view().await?, name)?;
            let config = &mut stored.value;
            config.is_paused = change.paused.unwrap_or(config.is_paused);
            config.bandwidth =
                change.bandwidth.as_deref().map_or(Ok(config.bandwidth), config::bandwidth)?;
            if change.resync {
                config.since_ms = self.now_ms().max(config.since_ms + 1);
            }
            self.store(
                self.sealed(&stored.id, config),
                based_on.or(basis_revision(stored.revision)),
            )
            .await
        })
    }

    /// Stops replicating. The replica is not told.
    pub fn remove_replica<'a>(
        &'a self,
        name: &'a str,
        based_on: Option<Basis>,
    ) -> BoxFuture<'a, Result<()>> {
        Box::pin(async move {
            let stored = self.replica(&self.view().await?, name)?;
            self.store(removal(&stored.id), based_on).await
        })
    }
}

/// A new address that does not work is the caller's mistake, and no outage of this store.
pub(crate) fn as_bad_address(error: Error) -> Error {
    match (error.class(), error.remedy.as_str()) {
        (ErrorClass::Unavailable, "") => Error::new(
            "InvalidArgument",
            error.message,
            "check the address, the credentials, and that this store's nodes can reach it",
        ),
        (ErrorClass::Unavailable, _) => Error::new("InvalidArgument", error.message, error.remedy),
        _ => error,
    }
}

/// Refuses a choice of buckets by which a former replica would lose one.
pub(crate) fn check_selection(
    chosen: &[String],
    mut there: impl Iterator<Item = String>,
) -> Result<()> {
    match there.find(|name| !chosen.is_empty() && !chosen.contains(name)) {
        Some(name) => Err(Error::conflict(
            format!("the replica has the bucket '{name}', and would lose it"),
            "name it with --bucket too, or choose an empty replica",
        )),
        None => Ok(()),
    }
}
