//! The grant in a data-file URL: who may fetch what, and why, as an opaque parameter (`lp_grant`).
//!
//! Version 1, base64url without padding of 85 bytes, integers big endian:
//!
//! | offset | size | field |
//! |---|---|---|
//! | 0 | 1 | version, 1 |
//! | 1 | 16 | token id |
//! | 17 | 16 | share id |
//! | 33 | 16 | shared table id |
//! | 49 | 8 | generation of the shared table |
//! | 57 | 8 | last commit order of the bucket's group at the query; 0: not bound |
//! | 65 | 16 | query id |
//! | 81 | 4 | epoch of the recipient's properties |
//!
//! It is authenticated by the signature of the URL it is a signed parameter of, so it carries no
//! code of its own.

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use std::net::IpAddr;
use uuid::Uuid;

const VERSION: u8 = 1;
const LEN: usize = 85;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Grant {
    /// The token the URL was made for; its removal ends the URL.
    pub token_id: Uuid,
    pub share_id: Uuid,
    pub table_id: Uuid,
    /// Its generation: a table taken out and put back is another.
    pub table_generation: u64,
    /// The last commit order of the bucket's group when the query was made: what was written to the
    /// same key behind it is another file, and refused. 0 binds nothing. In credentials for the Iceberg endpoint it is
    /// the pin of [`crate::CurrentFiles`] instead.
    pub commit_order: u64,
    /// The query that made the URL: ties downloads to it.
    pub query_id: Uuid,
    /// Of the recipient: a change of its properties ends the URL.
    pub properties_epoch: u32,
    /// The client that presents it, for the recipient's address ranges. It is not encoded: any allowed address may use a URL.
    pub client: Option<IpAddr>,
}

impl Grant {
    pub fn encode(&self) -> String {
        let mut out = Vec::with_capacity(LEN);
        out.push(VERSION);
        out.extend_from_slice(self.token_id.as_bytes());
        out.extend_from_slice(self.share_id.as_bytes());
        out.extend_from_slice(self.table_id.as_bytes());
        out.extend_from_slice(&self.table_generation.to_be_bytes());
        out.extend_from_slice(&self.commit_order.to_be_bytes());
        out.extend_from_slice(self.query_id.as_bytes());
        out.extend_from_slice(&self.properties_epoch.to_be_bytes());
        URL_SAFE_NO_PAD.encode(out)
    }

    /// Reads the parameter; `None` unless it is exactly what [`Self::encode`] writes.
    pub fn decode(text: &str) -> Option<Self> {
        let bytes = URL_SAFE_NO_PAD.decode(text).ok()?;
        if bytes.len() != LEN || bytes[0] != VERSION {
            return None;
        }
        let uuid = |at: usize| Uuid::from_slice(&bytes[at..at + 16]).ok();
        let number = |at: usize| bytes[at..at + 8].try_into().ok().map(u64::from_be_bytes);
        Some(Self {
            token_id: uuid(1)?,
            share_id: uuid(17)?,
            table_id: uuid(33)?,
            table_generation: number(49)?,
            commit_order: number(57)?,
            query_id: uuid(65)?,
            properties_epoch: u32::from_be_bytes(*bytes.last_chunk()?),
            client: None,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    proptest! {
        #[test]
        fn survives_the_trip(ids in any::<[u128; 4]>(), table_generation: u64, commit_order: u64, properties_epoch: u32) {
            let [token_id, share_id, table_id, query_id] = ids.map(Uuid::from_u128);
            let grant =
                Grant { token_id, share_id, table_id, table_generation, commit_order, query_id, properties_epoch, client: None };
            prop_assert_eq!(Grant::decode(&grant.encode()), Some(grant));
        }

        #[test]
        fn never_panics(text in ".{0,200}") {
            let _ = Grant::decode(&text);
        }
    }
}
