use crate::error::Error;
use crate::reader::TableReader;
use crate::schema::{ColumnMapping, TableSchema};
use crate::snapshot::TableSnapshot;
use futures::future::BoxFuture;
use std::sync::Arc;

/// Something that a reader of plain Parquet files gets wrong or can't read.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, derive_more::Display)]
pub enum Feature {
    /// Rows of live files are deleted.
    #[display("deletionVectors")]
    DeletionVectors,
    /// Columns have other names in the files.
    #[display("columnMapping")]
    ColumnMapping,
    /// Timestamps without a zone.
    #[display("timestampNtz")]
    TimestampNtz,
    /// Older files have narrower values.
    #[display("typeWidening")]
    TypeWidening,
    /// Semi-structured values.
    #[display("variantType")]
    Variant,
    /// Files may keep parts of variants in typed columns.
    #[display("variantShredding")]
    VariantShredding,
    /// Geometries or geographies.
    #[display("geospatial")]
    Geospatial,
}

impl Feature {
    pub const ALL: [Self; 7] = [
        Self::DeletionVectors,
        Self::ColumnMapping,
        Self::TimestampNtz,
        Self::TypeWidening,
        Self::Variant,
        Self::VariantShredding,
        Self::Geospatial,
    ];

    /// Its names among the reader features of a Delta Sharing client, in lower case, without
    /// `-preview`.
    pub fn wire_names(self) -> &'static [&'static str] {
        match self {
            Self::DeletionVectors => &["deletionvectors"],
            Self::ColumnMapping => &["columnmapping"],
            Self::TimestampNtz => &["timestampntz"],
            Self::TypeWidening => &["typewidening"],
            Self::Variant => &["varianttype", "variantshredding"],
            Self::VariantShredding => &["variantshredding"],
            Self::Geospatial => &["geospatial"],
        }
    }
}

impl TableSchema {
    pub(crate) fn features(&self) -> Vec<Feature> {
        let is_mapped = self.mapping != ColumnMapping::None && !self.is_mapping_identity;
        let uses = [
            (is_mapped, Feature::ColumnMapping),
            (self.has_type("timestamp_ntz"), Feature::TimestampNtz),
            (self.is_widened, Feature::TypeWidening),
            (self.has_type("variant"), Feature::Variant),
            (self.has_type("geometry") || self.has_type("geography"), Feature::Geospatial),
        ];
        uses.into_iter().filter_map(|(is_used, feature)| is_used.then_some(feature)).collect()
    }
}

impl TableSnapshot {
    /// What the schema, the properties and the protocol alone need.
    pub fn schema_features(&self) -> Vec<Feature> {
        let mut features = self.schema.features();
        let mut listed = self.protocol.reader_features.iter().flatten();
        if features.contains(&Feature::Variant) && listed.any(|f| f.starts_with("variantShredding"))
        {
            features.push(Feature::VariantShredding);
        }
        features
    }

    /// What other versions of the table may need, earlier or later, whether or not this one does.
    pub fn possible_features(&self) -> Vec<Feature> {
        let protocol = &self.protocol;
        // Dropping a feature adds this one, and earlier versions still use what was dropped.
        let mut writer_features = protocol.writer_features.iter().flatten();
        let has_dropped_one = writer_features.any(|name| name == "checkpointProtection");
        if has_dropped_one || self.may_need_delta_format() {
            return Feature::ALL.to_vec();
        }
        if protocol.min_reader_version == 2 {
            return vec![Feature::ColumnMapping];
        }
        let is_listed = |feature: &Feature| {
            protocol.reader_features.iter().flatten().any(|name| {
                let name = name.strip_suffix("-preview").unwrap_or(name);
                let mut known = feature.wire_names().iter();
                known.any(|known| name.eq_ignore_ascii_case(known))
            })
        };
        Feature::ALL.into_iter().filter(is_listed).collect()
    }

    /// Whether files may have deletion vectors at all; also after the property was switched off.
    pub fn may_have_deletion_vectors(&self) -> bool {
        let features = self.protocol.reader_features.as_deref().unwrap_or_default();
        features.iter().any(|f| f == "deletionVectors")
    }
}

impl TableReader {
    /// Whether a live file has a deletion vector. Looks at the files until one has, and only when
    /// the protocol allows for it.
    pub fn uses_deletion_vectors<'a>(
        self: &'a Arc<Self>,
        snapshot: &'a Arc<TableSnapshot>,
    ) -> BoxFuture<'a, Result<bool, Error>> {
        Box::pin(async move {
            if !snapshot.may_have_deletion_vectors() {
                return Ok(false);
            }
            if let Some(known) = snapshot.uses_vectors.get() {
                return Ok(*known);
            }
            let mut files = self.files(snapshot).await?;
            // An index has the answer.
            if let Some(known) = snapshot.uses_vectors.get() {
                return Ok(*known);
            }
            let mut is_used = false;
            while let Some(batch) = files.next().await {
                if batch?.rows().any(|row| row.deletion_vector().is_some()) {
                    is_used = true;
                    break;
                }
            }
            Ok(*snapshot.uses_vectors.get_or_init(|| is_used))
        })
    }
}
