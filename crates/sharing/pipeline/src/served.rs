//! Reads a shared table as a recipient's query does, without a recipient and without recording a read.

use crate::open::open_source;
use crate::validator::Validator;
use futures::future::BoxFuture;
use lakeport_gateway::Attributes;
use lakeport_metadata::control::{ControlView, SharedTable, TableOptions, TableSource};
use lakeport_sharing_files::{Context, Plan};
use lakeport_sharing_policy::binding::{self, SchemaChanges};
use lakeport_sharing_policy::filter::PropertyUse;
use lakeport_sharing_policy::projection::leaves;
use lakeport_sharing_policy::{Rules, delta_table_ref};
use lakeport_table_read::{At, ColumnMapping, Error, Head, StoreError, delta_schema, needs_view};
use std::sync::Arc;

/// The version of a table that is the latest for its recipients.
pub struct Served {
    pub version: u64,
    /// The dotted names of the leaf fields that recipients get.
    pub columns: Vec<String>,
    /// The same before any restriction.
    pub source_columns: Vec<String>,
    pub property_use: Option<Arc<PropertyUse>>,
}

/// The end of a Delta log.
#[derive(Clone, Copy, Debug)]
pub struct LogEnd {
    pub version: u64,
    /// Tells that commit from the one of another log at the same path. `None` if only a checkpoint has the version.
    commit: Option<u64>,
}

fn columns_of(schema: &str) -> Result<Vec<String>, Error> {
    let fields = delta_schema::parse(schema, ColumnMapping::None)?;
    Ok(leaves(&fields).into_iter().map(|(_, name)| name).collect())
}

impl Validator {
    /// Opens and plans the version that recipients get. Fails as their queries do before those look at any file.
    pub fn served<'a>(
        &'a self,
        view: &'a ControlView,
        table: &'a SharedTable,
    ) -> BoxFuture<'a, Result<Served, Error>> {
        Box::pin(async move {
            // The owner has no properties, and the key of hash masks may not exist yet.
            let mut bare = table.clone();
            let nobody = Attributes::default();
            bare.options.masks.clear();
            bare.options.row_filter.clear();
            bare.options.partition_filter.clear();
            let mut resolved = self.tables.resolve(view, uuid::Uuid::nil(), bare, &nobody).await?;
            let Rules { options, arguments, mask_key, .. } =
                Rules::of_owner(&self.resources.cache.gateway, &table.options)?;
            resolved.rules = Rules { options, arguments, mask_key, ..resolved.rules };
            let rules = &resolved.rules;
            let snapshot = self.versions.published_snapshot(&resolved, At::Latest).await?;
            let source_columns = columns_of(&snapshot.metadata.schema_string)?;
            let mut served = Served {
                version: snapshot.version,
                columns: source_columns.clone(),
                source_columns,
                property_use: None,
            };
            if needs_view(rules) || binding::is_needed(rules) {
                let context = Context::new(&self.resources, &table.source, rules, &snapshot);
                let plan = context.plan(&snapshot).await?;
                served.columns = columns_of(&plan.metadata(rules)?.schema_string)?;
                let used = PropertyUse::of(&plan.fields, &plan.conditions, rules);
                served.property_use = used.map(Arc::new);
            }
            Ok(served)
        })
    }

    /// Finds what became of the columns that the options are bound to, by the latest version or by `head`.
    pub fn schema_changes<'a>(
        &'a self,
        source: &'a TableSource,
        options: &'a TableOptions,
        head: Option<&'a Arc<Head>>,
    ) -> BoxFuture<'a, Result<SchemaChanges, Error>> {
        Box::pin(async move {
            // These options fit every schema.
            let hidden = TableOptions {
                masks: options.masks.keys().map(|name| (name.clone(), "null".to_owned())).collect(),
                excluded_columns: options.excluded_columns.clone(),
                allowed_locations: options.allowed_locations.clone(),
                rewrite: true,
                ..TableOptions::default()
            };
            let rules = Rules {
                head: head.cloned(),
                ..Rules::of_owner(&self.resources.cache.gateway, &hidden)?
            };
            let (_, snapshot) =
                open_source(&self.versions, &self.resources, source, &rules, At::Latest).await?;
            let plan = Plan::unbound(&snapshot, &rules)?;
            Ok(binding::changes(&plan, &options.schema_binding))
        })
    }

    /// Returns `None` for an Iceberg table, and for a log that can't be read.
    pub fn log_end<'a>(&'a self, table: &'a SharedTable) -> BoxFuture<'a, Option<LogEnd>> {
        Box::pin(async move {
            let TableSource::Delta { bucket, location, .. } = &table.source else {
                return None;
            };
            let live = delta_table_ref(bucket, location, &table.options);
            let version = self.resources.reader.open(&live, At::Latest).await.ok()?.version;
            Some(LogEnd { version, commit: self.commit(table, version).await.ok()? })
        })
    }

    /// Whether a log has had no commit since, and is the same log. This takes two lookups, and opens nothing.
    pub async fn still_ends_at(&self, table: &SharedTable, end: LogEnd) -> bool {
        matches!(self.commit(table, end.version + 1).await, Ok(None))
            && self.commit(table, end.version).await.is_ok_and(|commit| commit == end.commit)
    }

    async fn commit(&self, table: &SharedTable, version: u64) -> Result<Option<u64>, StoreError> {
        let TableSource::Delta { bucket, location, .. } = &table.source else {
            return Ok(None);
        };
        let slash = if location.is_empty() { "" } else { "/" };
        let key = format!("{location}{slash}_delta_log/{version:020}.json");
        match self.resources.reader.table_store().head(bucket, &key).await {
            Err(StoreError::NotFound { .. }) => Ok(None),
            found => Ok(Some(found?.identity)),
        }
    }
}
