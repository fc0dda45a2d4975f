//! Chooses the layout of a request's files from its client's needs, and opens their mapping unless none can need a change.

use crate::erased_record::erased_files;
use futures::future::BoxFuture;
use lakeport_sharing_files::{
    ChangesView, Context, Copier, KnownPartitions, Mapping, Partition, SourceFile,
    may_misread_times,
};
use lakeport_sharing_history::{ResolvedTable, Streams, Versions};
use lakeport_sharing_policy::{NeededLayout, Rules};
use lakeport_table_read::{
    At, Commits, Error, Feature, Readability, TableSnapshot, needs_view, rewrites_files,
};
use std::collections::HashSet;
use std::sync::Arc;
use tokio::sync::Mutex;
use uuid::Uuid;

/// Partitions that one request looks for. Each takes a pass over the table's files.
const PARTITIONS_MAX: usize = 256;

/// Opens the mapping of a request.
pub(crate) struct Mapper {
    pub(crate) copier: Arc<Copier>,
    pub(crate) versions: Arc<Versions>,
    pub(crate) streams: Arc<Streams>,
}

impl Mapper {
    /// Returns `None` if recipients get the source as it is. `head` is the snapshot whose metadata begins the response.
    pub(crate) async fn open(
        self: &Arc<Self>,
        table: &ResolvedTable,
        head: &Arc<TableSnapshot>,
        changes: Option<(&Arc<Commits>, ChangesView)>,
    ) -> Result<Option<Arc<Mapping>>, Error> {
        let commits = changes.map(|(commits, _)| &**commits);
        let mut features = head.schema_features();
        features.extend(commits.iter().flat_map(|commits| &commits.features));
        let may_have_vectors = match commits {
            Some(_) => features.contains(&Feature::DeletionVectors),
            None => head.may_have_deletion_vectors(),
        };
        let mut rules = Box::pin(self.streams.rules_for_renewal(table, head)).await?;
        rules.arguments.layout = layout_for(&rules, head, &features)?;
        for feature in features.iter().filter(|feature| rules.needs.lacks.contains(**feature)) {
            metrics::counter!("lakeport_sharing_unsupported_feature_total", "feature" => feature.to_string()).increment(1);
        }
        let mut is_mapped = needs_view(&rules)
            || !rules.arguments.layout.is_any()
            || (rules.applies_vectors() && may_have_vectors)
            || self.screens_files(&rules, head, commits.is_some()).await?;
        if rules.needs.flattens_paths && !rewrites_files(&rules) && rules.arguments.layout.is_any()
        {
            let maps_columns = features.contains(&Feature::ColumnMapping);
            let reader = &self.copier.resources.reader;
            let fails = (maps_columns || may_have_vectors)
                && matches!(reader.for_power_bi(head).await?, Readability::Unreadable(_));
            if fails && maps_columns {
                rules.arguments.layout = NeededLayout::Plain;
            }
            // A mapping lists vectors under other names than their own.
            rules.needs.lacks.insert(Feature::DeletionVectors);
            is_mapped |= fails;
        }
        let erased =
            Box::pin(erased_files(&self.versions, table, head, commits.map(|c| c.start))).await?;
        // Iceberg clients read the manifests of a table's own files, and learn of an erasure from those.
        let is_iceberg = rules.needs.is_iceberg || rules.is_for_iceberg;
        is_mapped |= !is_iceberg && commits.is_some_and(|all| erased.covers_changes(all.start));
        if !is_mapped {
            return Ok(None);
        }
        let context = Context::new(&self.copier.resources, &table.source, &rules, head);
        let known = (table.timeline.erased_below > 0).then(|| -> Box<dyn KnownPartitions> {
            Box::new(LatestPartitions {
                mapper: Arc::clone(self),
                table: table.clone(),
                found: Mutex::default(),
            })
        });
        let mapping = Mapping::open(&self.copier, context, head, changes, erased, known).await?;
        // A stream lists batches that it has read, and reads none of their files.
        if let Some((commits, request)) = changes.filter(|_| !is_iceberg && !table.is_streamed()) {
            mapping.check_not_erased(commits, request.client).await?;
        }
        Ok(Some(mapping))
    }

    /// Whether a file in the table's own schema may have to be trimmed for another reason than its deleted rows.
    async fn screens_files(
        &self,
        rules: &Rules,
        head: &TableSnapshot,
        has_commits: bool,
    ) -> Result<bool, Error> {
        let facts = head.iceberg_facts()?;
        let types = ["date", "timestamp", "timestamp_ntz"];
        // A later commit of a Delta table may add such a column.
        let has_times =
            types.iter().any(|name| head.schema.has_type(name)) || (has_commits && facts.is_none());
        let is_partitioned = !head.metadata.partition_columns.is_empty();
        let reader = &self.copier.resources.reader;
        Ok((has_times && may_misread_times(&rules.needs, facts))
            || (is_partitioned && rules.needs.ignores_partition_values)
            || (rules.withholds_deleted && !reader.dropped_columns(head).await?.are_absent()))
    }
}

/// Chooses the layout of the files for a client. `features` are those that the listed versions use.
fn layout_for(
    rules: &Rules,
    head: &TableSnapshot,
    features: &[Feature],
) -> Result<NeededLayout, Error> {
    let needs = &rules.needs;
    let is_partitioned = !head.metadata.partition_columns.is_empty();
    let reads_schema = match head.iceberg_facts()? {
        // That was decided when the table was opened.
        Some(facts) => !facts.is_for_rewrite,
        None => needs.reads_schema(features, head.schema.mapping, is_partitioned),
    };
    Ok(if needs.is_iceberg {
        NeededLayout::Any
    } else if needs.needs_all_columns(is_partitioned) && !reads_schema {
        NeededLayout::SelfContained
    } else if reads_schema || rewrites_files(rules) {
        NeededLayout::Any
    } else {
        NeededLayout::Plain
    })
}

/// The partitions in which a recipient has rows in the latest version of a table that has had an erasure.
struct LatestPartitions {
    mapper: Arc<Mapper>,
    table: ResolvedTable,
    found: Mutex<HashSet<Box<Partition>>>,
}

impl KnownPartitions for LatestPartitions {
    fn contains<'a>(&'a self, partition: &'a Partition) -> BoxFuture<'a, Result<bool, Error>> {
        Box::pin(async move {
            let mut found = self.found.lock().await;
            if !found.contains(partition)
                && found.len() < PARTITIONS_MAX
                && self.has_rows(partition).await?
            {
                found.insert(partition.into());
            }
            Ok(found.contains(partition))
        })
    }
}

impl LatestPartitions {
    async fn has_rows(&self, partition: &Partition) -> Result<bool, Error> {
        let latest = self.mapper.versions.published_snapshot(&self.table, At::Latest).await?;
        let mapping = self.mapper.open(&self.table, &latest, None).await?;
        let mut files = self.mapper.copier.resources.reader.files_for(&latest, Uuid::nil()).await?;
        while let Some(batch) = files.next().await.transpose()? {
            for at in 0..batch.len() {
                let own = SourceFile::of(&batch.row(at), None).partition_values;
                if !partition.iter().all(|value| own.contains(value)) {
                    continue;
                }
                let Some(mapping) = &mapping else {
                    return Ok(true);
                };
                let rows = [at];
                let mapped = Arc::clone(mapping).files(latest.version, None, &batch, &rows, false);
                if mapped.await?.iter().any(Option::is_some) {
                    return Ok(true);
                }
            }
        }
        Ok(false)
    }
}
