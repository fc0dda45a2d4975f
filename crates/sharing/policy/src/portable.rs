//! The part of the rules that a worker process needs to build a policy again.

use crate::error::internal;
use crate::filter::Arguments;
use crate::rules::Rules;
use bytes::Bytes;
use lakeport_metadata::control::TableOptions;
use lakeport_table_read::worker::Blob;
use lakeport_table_read::{Error, Head, Needs};
use lakeport_types::Secret;
use prost::Message;
use serde::{Deserialize, Serialize};
use std::sync::Arc;

/// The rules that decide the rows, columns and encoding of files. The only secret among them is the share's own key of hash masks.
#[derive(Serialize, Deserialize)]
pub struct PortableRules {
    options: Blob,
    arguments: Arguments,
    /// The serialised form of [`Arguments`] is that of cache entries, which lacks this flag and the next two.
    lacks_recipient: bool,
    skips_variables: bool,
    are_partial: bool,
    mask_key: Option<[u8; 32]>,
    is_for_iceberg: bool,
    has_variant_structs: bool,
    has_iceberg_client: bool,
    is_reference: bool,
}

impl PortableRules {
    pub fn of(rules: &Rules) -> Self {
        Self {
            options: Blob(Bytes::from(rules.options.encode_to_vec())),
            arguments: rules.arguments.clone(),
            lacks_recipient: rules.arguments.lacks_recipient,
            skips_variables: rules.arguments.skips_variables,
            are_partial: rules.arguments.are_partial,
            // The worker computes the masks.
            mask_key: rules.mask_key.as_ref().map(|key| *key.expose()),
            is_for_iceberg: rules.is_for_iceberg,
            has_variant_structs: rules.has_variant_structs,
            has_iceberg_client: rules.needs.is_iceberg,
            is_reference: rules.head.as_ref().is_some_and(|head| head.is_reference),
        }
    }

    /// Returns rules that give the same policy and the same files. They are not fit to open a table.
    pub fn to_rules(&self) -> Result<Rules, Error> {
        let mut head = Head::default();
        head.is_reference = self.is_reference;
        Ok(Rules {
            options: TableOptions::decode(&self.options.0[..]).map_err(internal)?,
            arguments: Arguments {
                lacks_recipient: self.lacks_recipient,
                skips_variables: self.skips_variables,
                are_partial: self.are_partial,
                ..self.arguments.clone()
            },
            mask_key: self.mask_key.map(|key| Arc::new(Secret::new(key))),
            head: Some(Arc::new(head)),
            is_for_iceberg: self.is_for_iceberg,
            has_variant_structs: self.has_variant_structs,
            needs: Needs { is_iceberg: self.has_iceberg_client, ..Needs::default() },
            ..Rules::default()
        })
    }
}
