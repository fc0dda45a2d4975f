//! Adapts a table to the way in which a client reads it.

use crate::api::{FoundTable, SharingApi};
use crate::capabilities::Capabilities;
use crate::error::Error;
use http::HeaderMap;
use lakeport_share_rewrite::KeptTypes;

impl FoundTable {
    pub(crate) async fn for_client(
        mut self,
        api: &SharingApi,
        headers: &HeaderMap,
    ) -> Result<Self, Error> {
        let client = Capabilities::parse(headers).unwrap_or_default();
        // It loads the files as bare Parquet, and uses neither the schema nor partition values.
        if client.is_tableau {
            self.table.prefer_self_contained();
        }
        // pandas would get times without a zone from spliced files, and with one from copies.
        if client.is_python {
            self.table.avoid_int96();
        }
        // The preview's name does not count: Spark 3 lists it, and has no variant type.
        let reads = |name: &str| client.delta && client.reader_features.iter().any(|f| f == name);
        self.table.keep_types(KeptTypes {
            variant: reads("varianttype"),
            geospatial: reads("geospatial"),
        });
        if client.is_stream {
            api.tables.open_stream(&mut self.table, self.reader).await?;
        }
        Ok(self)
    }
}
