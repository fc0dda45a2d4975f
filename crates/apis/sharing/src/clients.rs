//! Adapts a table to the way in which a client reads it.

use crate::api::{FoundTable, SharingApi};
use crate::capabilities::Capabilities;
use crate::error::Error;
use http::HeaderMap;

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
        if client.is_stream {
            api.tables.open_stream(&mut self.table, self.reader).await?;
        }
        Ok(self)
    }
}
