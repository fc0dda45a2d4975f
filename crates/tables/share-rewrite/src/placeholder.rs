//! Parquet files without rows, which keep the slots of files that have no rows for a stream's recipient.

use crate::downloads::{Granted, gone};
use crate::filter::Arguments;
use crate::internal;
use crate::plan::Plan;
use crate::rewriter::Rewriter;
use crate::rules::Rules;
use crate::schema::KeptTypes;
use crate::slots::Label;
use crate::source::CHANGE_TYPE;
use arrow::datatypes::{Fields, Schema};
use async_trait::async_trait;
use bytes::Bytes;
use futures::stream::{self, BoxStream, StreamExt};
use lakeport_gateway::VirtualFile;
use lakeport_table_read::delta_schema::{self, Field, LocalTimes};
use lakeport_table_read::low_level::ViewFile;
use lakeport_table_read::{At, Error, FileAction, TableMetadata, TableSchema};
use lakeport_table_write::{FileWriter, WriteSpec};
use lakeport_types::{ByteRange, ErrorClass};
use parquet::arrow::PARQUET_FIELD_ID_META_KEY;
use std::collections::HashMap;
use std::io;
use std::sync::Arc;

/// Begins the name of a placeholder. The names of copies are hexadecimal.
pub(crate) const PREFIX: &str = "placeholder-";

/// It depends only on the schema that recipients get.
pub(crate) struct Placeholder {
    pub(crate) bytes: Bytes,
    pub(crate) hash: String,
    /// For a manifest. Empty unless the plan is for Iceberg clients.
    pub(crate) metrics: String,
    listed: ViewFile,
}

fn use_physical_names(field: &mut Field) {
    field.name.clone_from(&field.physical);
    field.children_mut().iter_mut().for_each(use_physical_names);
}

impl Placeholder {
    pub(crate) fn new(plan: &Plan, rules: &Rules, is_change_data: bool) -> Result<Self, Error> {
        let metadata = plan.metadata(rules)?;
        let mapping = TableSchema::parse(&metadata)?.mapping;
        let fields = delta_schema::parse(&metadata.schema_string, mapping)?.into_iter();
        let (partitions, mut stored): (Vec<_>, Vec<_>) =
            fields.partition(|field| metadata.partition_columns.contains(&field.name));
        stored.retain(|field| !field.is("void") && field.to_arrow(LocalTimes::Kept).is_ok());
        stored.extend(is_change_data.then(|| Field::primitive(CHANGE_TYPE, "string")));
        stored.iter_mut().for_each(use_physical_names);
        let column = |field: &Field| {
            let id = field.id.map(|id| (PARQUET_FIELD_ID_META_KEY.to_owned(), id.to_string()));
            Ok(field.to_arrow(LocalTimes::Kept)?.with_metadata(HashMap::<_, _>::from_iter(id)))
        };
        let schema = Schema::new(stored.iter().map(column).collect::<Result<Fields, Error>>()?);
        let spec = WriteSpec::shared_copy(&TableMetadata::default(), &stored, None);
        let mut bytes = Vec::new();
        let descriptor = plan.descriptor(&schema, &stored)?;
        let stats = FileWriter::new(&spec, &Arc::new(schema), Some(&descriptor), &mut bytes)
            .map_err(internal)?
            .finish()
            .map_err(internal)?;
        let hash = blake3::hash(&bytes).to_hex()[..32].to_owned();
        let name = format!("{PREFIX}{}-{is_change_data}-{hash}", plan.version);
        let listed = ViewFile {
            path: ViewFile::rewritten_path(&name),
            size: bytes.len() as u64,
            partition_values: partitions.into_iter().map(|field| (field.physical, None)).collect(),
            ..ViewFile::default()
        };
        let metrics = plan.layout.as_ref().map(|layout| layout.metrics(&stats)).unwrap_or_default();
        Ok(Self { bytes: bytes.into(), hash, metrics, listed })
    }

    /// The file, under a path of its own, and what identifies its bytes.
    pub(crate) fn in_slot(
        &self,
        label: &Label,
        action: Option<FileAction>,
    ) -> (ViewFile, Option<String>) {
        let mut file = self.listed.clone();
        file.path = format!("{}-{}.parquet", file.path, label.id);
        if matches!(action, None | Some(FileAction::Add)) {
            file.stats.push_str(r#"{"numRecords":0}"#);
        }
        (file, Some(self.hash.clone()))
    }
}

impl Rewriter {
    /// Generates the placeholder whose name is [`PREFIX`] and then `name`.
    pub(crate) async fn placeholder(
        self: &Arc<Self>,
        granted: &Granted,
        name: &str,
    ) -> Result<Box<dyn VirtualFile>, Error> {
        let [version, is_change_data, hash, _] = name.splitn(4, '-').collect::<Vec<_>>()[..] else {
            return Err(gone(name));
        };
        let table = &granted.table;
        let version = version.parse().map_err(|_| gone(name))?;
        let arguments = Arguments::new(&table.options, None, self.today())?;
        let mut rules = self.rules(&granted.view, granted.share, table, arguments).await?;
        // The changes of an Iceberg table are listed with its latest schema.
        let mut failure = gone(name);
        let forms =
            [At::Version(version), At::Latest].map(|at| KeptTypes::ALL.map(|kept| (at, kept)));
        for &(at, kept) in forms.as_flattened() {
            rules.arguments.kept_types = kept;
            let generate = async {
                let (context, snapshot) = self.open_source(&table.source, &rules, at).await?;
                let file = Placeholder::new(
                    &Plan::of(&snapshot, &rules)?,
                    &rules,
                    is_change_data == "true",
                )?;
                Ok::<_, Error>((file, context))
            };
            match generate.await {
                Ok((file, context)) if file.hash == hash => {
                    let location = (context.table.bucket.clone(), context.table.key(PREFIX));
                    return Ok(Box::new(Download { bytes: file.bytes, location }));
                }
                Ok(_) => {}
                Err(error) => failure = error,
            }
        }
        Err(failure)
    }
}

struct Download {
    bytes: Bytes,
    /// A bucket and a key in the table's location.
    location: (String, String),
}

#[async_trait]
impl VirtualFile for Download {
    fn size(&self) -> u64 {
        self.bytes.len() as u64
    }

    fn source(&self) -> (&str, &str) {
        (&self.location.0, &self.location.1)
    }

    async fn read(
        &self,
        range: ByteRange,
    ) -> Result<BoxStream<'static, io::Result<Bytes>>, ErrorClass> {
        let at = |offset| usize::try_from(offset).map_err(|_| ErrorClass::Internal);
        Ok(stream::iter([Ok(self.bytes.slice(at(range.start)?..at(range.end)?))]).boxed())
    }
}
