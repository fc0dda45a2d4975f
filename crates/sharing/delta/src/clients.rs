//! Adapts a table to the way in which a client reads it.

use crate::api::{FoundTable, SharingApi};
use crate::capabilities::Capabilities;
use crate::error::Error;
use http::HeaderMap;
use lakeport_diagnostics::clients::Quirk;
use lakeport_sharing_policy::KeptTypes;

impl FoundTable {
    pub(crate) async fn for_client(
        mut self,
        api: &SharingApi,
        headers: &HeaderMap,
    ) -> Result<Self, Error> {
        let capabilities = Capabilities::parse(headers).unwrap_or_default();
        if capabilities.client.has(Quirk::ReadsBareFiles) {
            self.table.prefer_self_contained();
        }
        // pandas would get times without a zone from spliced files, and with one from copies.
        if capabilities.client.has(Quirk::MisreadsInt96) {
            self.table.avoid_int96();
        }
        // The preview's name does not count: Spark 3 lists it, and has no variant type.
        let reads = |name: &str| {
            capabilities.delta && capabilities.reader_features.iter().any(|f| f == name)
        };
        self.table.keep_types(KeptTypes {
            variant: reads("varianttype"),
            geospatial: reads("geospatial"),
        });
        let may_have_streams = self.table.history || self.table.serves_reference();
        if may_have_streams && !capabilities.client.has(Quirk::KeepsNoPosition) {
            api.pipeline
                .history
                .streams
                .open_stream(
                    &mut self.table,
                    self.reader,
                    capabilities.client.has(Quirk::ChecksTableId),
                )
                .await?;
        }
        Ok(self)
    }
}
