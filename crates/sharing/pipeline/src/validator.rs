//! Validates the options of a shared table for its owner, and binds them to the table's schema.

use crate::open::open_source;
use crate::table::Tables;
use futures::future::BoxFuture;
use lakeport_metadata::control::{ControlView, SharedTable, TableOptions, TableSource};
use lakeport_sharing_files::{Plan, Resources};
use lakeport_sharing_history::Versions;
use lakeport_sharing_policy::{Policy, Rules, binding, delta_table_ref};
use lakeport_table_read::{At, Error, Head, Needs, TableReport, needs_view, rewrites_files};
use lakeport_table_store::CatalogTable;
use std::sync::Arc;

/// Checks that tables can be shared with given options.
pub struct Validator {
    pub(crate) resources: Arc<Resources>,
    pub(crate) versions: Arc<Versions>,
    pub(crate) tables: Arc<Tables>,
}

impl Validator {
    /// Checks that a table can be read, and validates the columns and filters of `options` against
    /// its latest version. Returns the schema binding to store with them, and a report. A binding
    /// that `options` has is verified and kept. Fails with [`Error::InvalidView`] if the options
    /// don't fit.
    pub fn check<'a>(
        &'a self,
        source: &'a TableSource,
        options: &'a TableOptions,
    ) -> BoxFuture<'a, Result<(String, TableReport), Error>> {
        self.check_at(source, options, None)
    }

    /// Runs [`Self::check`] for a version that the live table need not have.
    pub fn check_at<'a>(
        &'a self,
        source: &'a TableSource,
        options: &'a TableOptions,
        head: Option<&'a Arc<Head>>,
    ) -> BoxFuture<'a, Result<(String, TableReport), Error>> {
        Box::pin(async move {
            let reader = &self.resources.reader;
            let mut bound = options.schema_binding.clone();
            let snapshot = if needs_view(options) || head.is_some() {
                let options = &Rules {
                    head: head.cloned(),
                    // So an Iceberg table has the layout that a query gives it.
                    needs_partitions: true,
                    ..Rules::of_owner(&self.resources.cache.gateway, options)?
                };
                let (context, snapshot) =
                    open_source(&self.versions, &self.resources, source, options, At::Latest)
                        .await?;
                if bound.is_empty() {
                    bound = self.bind(source, options, head, "", None, &[]).await?;
                    Plan::unbound(&snapshot, options)?;
                } else {
                    context.plan(&snapshot).await?;
                }
                snapshot
            } else if let TableSource::Delta { bucket, location, .. } = source {
                reader.open(&delta_table_ref(bucket, location, options), At::Latest).await?
            } else {
                let state = |found: CatalogTable<'_>| {
                    found.for_view(options, Needs::default()).state(At::Latest)
                };
                reader.open_iceberg(&self.versions.in_catalog(source, state).await?).await?
            };
            let mut report = reader.check_view(&snapshot).await?;
            if options.never_rewrite && !rewrites_files(options) {
                reader.check_stored_files(&snapshot, &mut report).await?;
            }
            Ok((bound, report))
        })
    }

    /// The published version of a table that only its share still has: one that was dropped, or a Delta table that is
    /// shared by name and was written again.
    pub fn retained_head<'a>(
        &'a self,
        view: &'a ControlView,
        table: &'a SharedTable,
    ) -> BoxFuture<'a, Result<Option<Arc<Head>>, Error>> {
        Box::pin(async move {
            let is_retained = match (&table.source, &table.options.lineage) {
                _ if !table.is_held_back() => false,
                (TableSource::Uniform(source), _) => {
                    view.shared_entry(source)?.is_none()
                        && view.entry_for_recipients(table)?.is_some()
                }
                (source, Some(lineage)) if table.follows_name() => {
                    let live = self.identify(source, &table.options).await;
                    !live.is_ok_and(|(id, _)| id == lineage.table_id)
                }
                _ => false,
            };
            if !is_retained {
                return Ok(None);
            }
            let is_iceberg = matches!(table.source, TableSource::Uniform(_));
            match self.versions.head(view, table).await {
                Err(Error::NotPublished { .. } | Error::NotATable { .. }) => Ok(None),
                head => Ok(head?.filter(|head| is_iceberg || !head.table_id.is_empty())),
            }
        })
    }

    /// Verifies the options of a shared table against the version that is the latest for its recipients. Fails with
    /// [`Error::InvalidView`] if that is closed.
    pub fn check_published<'a>(
        &'a self,
        view: &'a ControlView,
        table: &'a SharedTable,
    ) -> BoxFuture<'a, Result<(), Error>> {
        Box::pin(async move {
            if !table.restrictions().withholds_columns_or_rows() {
                return Ok(());
            }
            self.served(view, table).await.map(drop)
        })
    }

    /// Binds `options` to the latest version of a table. That may lack a masked or excluded column only if it is among
    /// `absent`, or was dropped since the binding `earlier` or the version `published`.
    pub fn bind<'a>(
        &'a self,
        source: &'a TableSource,
        options: &'a TableOptions,
        head: Option<&'a Arc<Head>>,
        earlier: &'a str,
        published: Option<u64>,
        absent: &'a [String],
    ) -> BoxFuture<'a, Result<String, Error>> {
        Box::pin(async move {
            if !binding::is_needed(options) {
                return Ok(String::new());
            }
            let rules = &Rules {
                head: head.cloned(),
                ..Rules::of_owner(&self.resources.cache.gateway, options)?
            };
            let plan_at = |at: At| async move {
                Plan::unbound(
                    &open_source(&self.versions, &self.resources, source, rules, at).await?.1,
                    rules,
                )
            };
            let plan = plan_at(At::Latest).await?;
            plan.check_partition_filter()?;
            let mut compared = Vec::new();
            for version in binding::versions_to_compare(&plan, earlier, published) {
                compared.extend(plan_at(At::Version(version)).await.ok());
            }
            let compared: Vec<&Policy> = compared.iter().map(|other| &**other).collect();
            binding::bind(&plan, earlier, &compared, absent)
        })
    }

    /// Binds `options` to the latest version of a table that had the binding `earlier`, perhaps
    /// with other options, or none. Fails with [`Error::InvalidView`] if a column that both name is
    /// no longer the same. Without `earlier`, the binding in `options` is that of a predecessor:
    /// the table may lack the masked and excluded columns that this lacked, if it has the same others.
    pub fn carry_binding<'a>(
        &'a self,
        source: &'a TableSource,
        options: &'a TableOptions,
        head: Option<&'a Arc<Head>>,
        earlier: &'a str,
    ) -> BoxFuture<'a, Result<String, Error>> {
        Box::pin(async move {
            if !binding::is_needed(options) {
                return Ok(String::new());
            }
            let mut rules = Rules {
                head: head.cloned(),
                ..Rules::of_owner(&self.resources.cache.gateway, options)?
            };
            earlier.clone_into(&mut rules.options.schema_binding);
            let (context, snapshot) =
                open_source(&self.versions, &self.resources, source, &rules, At::Latest).await?;
            let plan = Plan::unbound(&snapshot, &rules)?;
            if let Some(carried) = binding::carry(&plan, options, earlier)? {
                return Ok(carried);
            }
            context.plan(&snapshot).await?;
            Ok(earlier.to_owned())
        })
    }

    /// The id in the metadata of a table, and its latest version.
    pub fn identify<'a>(
        &'a self,
        source: &'a TableSource,
        options: &'a TableOptions,
    ) -> BoxFuture<'a, Result<(String, u64), Error>> {
        Box::pin(async move {
            let rules = Rules::of_owner(&self.resources.cache.gateway, options)?;
            let (_, snapshot) =
                open_source(&self.versions, &self.resources, source, &rules, At::Latest).await?;
            Ok((snapshot.metadata.id.clone(), snapshot.version))
        })
    }
}
