//! What all responses with files need: the recipient, the format, and signed URLs.

use crate::api::recipient_of;
use crate::api::{FoundTable, SharingApi};
use crate::capabilities::{Capabilities, Format};
use crate::error::Error;
use crate::gate::choose;
use crate::sign::FileSigner;
use crate::sign::Signing;
use lakeport_diagnostics::clients::Quirk;
use lakeport_gateway::{Caller, Grant};
use lakeport_metadata::control::ControlView;
use lakeport_proto::index::{GroupStatus, answer, query};
use lakeport_sharing_pipeline::TableView;
use lakeport_table_read::{Feature, TableRef};

impl SharingApi {
    pub(crate) async fn format_for(
        &self,
        capabilities: &Capabilities,
        found: &FoundTable,
        view: &TableView,
    ) -> Result<Format, Error> {
        let snapshot = view.snapshot();
        let mut needed = snapshot.schema_features();
        // Such a client gets the delta format for every table that may have vectors.
        let needs = &found.table.rules.needs;
        let is_settled = capabilities.delta
            && !needs.lacks.contains(Feature::DeletionVectors)
            && !needs.flattens_paths;
        if !is_settled && view.uses_deletion_vectors().await? {
            needed.insert(0, Feature::DeletionVectors);
        }
        let format = choose(capabilities, needs, &needed, &snapshot.possible_features())?;
        // In the parquet format, pandas would mix times without a zone from INT96 with converted ones that have one.
        let may_mix = format == Format::Parquet
            && capabilities.delta
            && capabilities.client.has(Quirk::MisreadsInt96);
        Ok(if may_mix && view.converts_timestamps().await? { Format::Delta } else { format })
    }

    /// Makes URLs of the files of a table that was read before this call.
    pub(super) async fn urls_for(
        &self,
        caller: &Caller,
        found: &FoundTable,
        table: &TableRef,
        version: u64,
    ) -> Result<FileSigner, Error> {
        let bucket = &table.bucket;
        let last_order = self.last_order(&found.view, bucket).await?;
        let mut signer = self.file_signer(caller, found, bucket, last_order, version)?;
        for bucket in table.other_buckets() {
            signer.add_bucket(bucket, self.last_order(&found.view, bucket).await?);
        }
        Ok(signer)
    }

    /// The last commit order in the group of a bucket: every file that a snapshot read before this
    /// call names was written at or before it. One question for a query, not one for each file.
    async fn last_order(&self, view: &ControlView, bucket: &str) -> Result<u64, Error> {
        let Some(bucket) = view.bucket(bucket)? else {
            return Ok(0);
        };
        if bucket.range_epoch > 0 {
            let map = view.range_map(&bucket)?;
            return Ok(Box::pin(self.engine.last_order(&map)).await?);
        }
        let ask = query::Kind::GroupStatus(GroupStatus {});
        let metadata = self.gateway.metadata();
        match metadata.query_index(bucket.index_group, ask).await? {
            answer::Kind::Status(status) => Ok(status.last_order),
            _ => Ok(0),
        }
    }

    fn file_signer(
        &self,
        caller: &Caller,
        found: &FoundTable,
        bucket: &str,
        commit_order: u64,
        version: u64,
    ) -> Result<FileSigner, Error> {
        let recipient = recipient_of(caller)?;
        let grant = Grant {
            token_id: recipient.token_id,
            share_id: found.share.id,
            table_id: found.table.id,
            table_generation: found.table.generation,
            commit_order,
            query_id: self.gateway.query_id(Some(version)),
            properties_epoch: recipient.attributes.epoch,
            client: Some(recipient.address),
        };
        let view = &found.view;
        let map = view.map()?.ok_or_else(|| Error::absent("the store is not initialised yet"))?;
        let signing = Signing {
            signer: self.gateway.url_signer(view)?,
            endpoints: self
                .gateway
                .file_endpoints(view, &map, caller.endpoint(view))
                .for_recipient(recipient, caller),
            expires_s: self.gateway.sharing_url_ttl(view).as_secs(),
            holders: map.holders(),
            holders_of_copies: map.holders_of_copies(),
            node: self.settings.node,
            bucket: bucket.to_owned(),
            grant,
        };
        Ok(FileSigner::new(signing))
    }
}
