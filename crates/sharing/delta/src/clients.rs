//! Adapts a table to the way in which a client reads it.

use crate::api::{FoundTable, SharingApi};
use crate::capabilities::Capabilities;
use crate::error::Error;
use http::HeaderMap;
use lakeport_diagnostics::clients::Quirk;
use lakeport_sharing_policy::KeptTypes;
use lakeport_table_read::Feature;

impl FoundTable {
    pub(crate) async fn for_client(
        mut self,
        api: &SharingApi,
        headers: &HeaderMap,
        is_feed: bool,
    ) -> Result<Self, Error> {
        let capabilities = Capabilities::parse(headers).unwrap_or_default();
        let needs = capabilities.needs(is_feed);
        let rules = &mut self.table.rules;
        rules.needs = needs;
        // pandas would get times without a zone from spliced files, and with one from copies.
        rules.avoids_int96 = capabilities.client.has(Quirk::MisreadsInt96);
        rules.keep_types(KeptTypes {
            variant: !needs.lacks.contains(Feature::Variant),
            geospatial: !needs.lacks.contains(Feature::Geospatial),
            local_times: !needs.lacks.contains(Feature::TimestampNtz),
        });
        if self.table.history && !capabilities.client.has(Quirk::KeepsNoPosition) {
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
