//! Reads the control rows that a grant depends on. One download needs them several times, and a query has many downloads.
//!
//! **Invariant:** cached rows are used only with a view of the Raft index at which they were read. Whatever depends on the time or
//! on the client's address is decided for each request.

use crate::files::grant::Grant;
use lakeport_metadata::control::{ControlView, ReadError, SharedTable, Token};
use quick_cache::sync::Cache;
use std::sync::Arc;
use uuid::Uuid;

/// Pairs of a token and a table whose rows are cached.
const GRANTS_MAX: usize = 1_024;

pub(crate) struct GrantRows {
    index: u64,
    pub(super) token: Option<Token>,
    /// Whether the token's recipient has the share.
    pub(super) is_granted: bool,
    /// Whether the share has the table or volume, in the grant's generation.
    pub(super) is_shared: bool,
    /// `None` for a volume, and if the table has another generation now.
    pub(super) table: Option<SharedTable>,
}

#[derive(Clone, PartialEq, Eq, Hash)]
struct Key {
    token: Uuid,
    share: Uuid,
    table: Uuid,
    generation: u64,
}

pub(crate) struct GrantCache(Cache<Key, Arc<GrantRows>>);

impl GrantRows {
    fn read(view: &ControlView, key: &Key) -> Result<Self, ReadError> {
        let token = view.token(key.token)?;
        let is_granted = match &token {
            Some(token) => view.is_granted(token.recipient, key.share)?,
            None => false,
        };
        let table = match view.table_by_id(key.table)? {
            Some(found) if found.generation == key.generation => {
                view.table(found.share, &found.schema, &found.name)?
            }
            _ => None,
        };
        let is_shared = view.is_shared(key.share, key.table, key.generation)?;
        Ok(Self { index: view.index(), token, is_granted, is_shared, table })
    }
}

impl GrantCache {
    pub(crate) fn new() -> Self {
        Self(Cache::new(GRANTS_MAX))
    }

    pub(super) fn rows(
        &self,
        view: &ControlView,
        grant: &Grant,
    ) -> Result<Arc<GrantRows>, ReadError> {
        let key = Key {
            token: grant.token_id,
            share: grant.share_id,
            table: grant.table_id,
            generation: grant.table_generation,
        };
        if let Some(rows) = self.0.get(&key).filter(|rows| rows.index == view.index()) {
            return Ok(rows);
        }
        let rows = Arc::new(GrantRows::read(view, &key)?);
        self.0.insert(key, Arc::clone(&rows));
        Ok(rows)
    }
}
