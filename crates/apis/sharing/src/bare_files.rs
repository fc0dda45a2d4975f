//! Clients that load a table's files as bare Parquet, and use neither its schema nor partition values.

use crate::api::FoundTable;
use crate::capabilities::Capabilities;
use http::HeaderMap;

impl FoundTable {
    /// Gives such a client self-contained files.
    pub(crate) fn for_client(mut self, headers: &HeaderMap) -> Self {
        let is_tableau = Capabilities::parse(headers).is_ok_and(|client| client.is_tableau);
        if is_tableau {
            self.table.prefer_self_contained();
        }
        self
    }
}
