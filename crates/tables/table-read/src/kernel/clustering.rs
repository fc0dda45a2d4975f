//! Reads the clustering columns of a Delta table from its domain metadata.

use super::KernelSnapshot;
use super::checkpoint::writer_features;
use super::error::explain;
use crate::error::Error;
use delta_kernel::Engine;
use serde::Deserialize;

pub(super) const CLUSTERING: &str = "clustering";

#[derive(Deserialize)]
#[serde(untagged)]
pub(super) enum ClusteringColumn {
    /// As Spark writes it.
    Path(Vec<String>),
    /// As in the protocol's example, which the kernel rejects.
    Name(String),
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Configuration {
    clustering_columns: Vec<ClusteringColumn>,
}

impl ClusteringColumn {
    pub(super) fn into_path(self) -> Vec<String> {
        match self {
            Self::Path(path) => path,
            Self::Name(name) => vec![name],
        }
    }
}

pub(super) fn clustering_columns(
    engine: &dyn Engine,
    kernel: &KernelSnapshot,
) -> Result<Vec<ClusteringColumn>, Error> {
    if !writer_features(kernel.table_configuration()).iter().any(|feature| feature == CLUSTERING) {
        return Ok(Vec::new());
    }
    let Some(json) =
        kernel.get_domain_metadata_internal("delta.clustering", engine).map_err(explain)?
    else {
        return Ok(Vec::new());
    };
    let parsed: Configuration = serde_json::from_str(&json).map_err(|error| Error::InvalidLog {
        what: format!(
            "its clustering columns can't be read ({error}); set them with ALTER TABLE … CLUSTER BY"
        ),
    })?;
    Ok(parsed.clustering_columns)
}
