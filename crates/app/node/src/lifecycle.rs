//! Connects the lifecycle job to the S3 API's rules, the catalog and the audit log.

use async_trait::async_trait;
use lakeport_audit::Audit;
use lakeport_catalog::extension::{Borrowed, CatalogApi};
use lakeport_lifecycle::{DAY, ImportedFiles, Imports, Lifecycle};
use std::sync::Arc;
use std::time::Duration;

pub(crate) fn lifecycle(catalog: Arc<CatalogApi>, audit: Audit, day: Duration) -> Arc<Lifecycle> {
    if day != DAY {
        tracing::warn!(?day, "--lifecycle-day is set: lifecycle rules expire objects early");
    }
    Arc::new(Lifecycle {
        engine: catalog.engine().clone(),
        metadata: Arc::clone(catalog.gateway().metadata()),
        audit: Box::new(move |bucket, key, detail| audit.record_expiry(bucket, key, detail)),
        rules_of: lakeport_s3::lifecycle_rules,
        imported: Arc::new(Manifests(catalog)),
        day,
    })
}

struct Manifests(Arc<CatalogApi>);

#[async_trait]
impl ImportedFiles for Manifests {
    async fn in_bucket(&self, name: &str) -> Result<Imports, String> {
        let files = Borrowed::in_bucket(&self.0, name).await.map_err(|error| error.to_string())?;
        Ok(Box::new(move |object| {
            if files.has(&object.key) {
                return Some("imported by a catalog table".to_owned());
            }
            files.unreadable_user(object).map(Borrowed::unreadable_message)
        }))
    }
}
