//! When tokens were last used. Requests only update a map in memory; each node records its entries in batches.

use crate::files::grant::Grant;
use crate::gateway::Gateway;
use bytes::Bytes;
use lakeport_jobs::JobSet;
use lakeport_metadata::control::limits::TOKEN_USES_MAX;
use lakeport_metadata::control::{ControlView, LastUse, ReadError, Token};
use lakeport_metadata::{Freshness, MetadataError};
use lakeport_proto::control::{self as row, RecordTokenUses, TokenUse, command, outcome};
use parking_lot::Mutex;
use std::collections::HashMap;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;
use uuid::Uuid;

/// A node proposes at most one command in this time.
const RECORD_EVERY: Duration = Duration::from_secs(1);
/// A use waits until the recorded one is this old, so a busy token costs about one write a minute.
const RESOLUTION: Duration = Duration::from_secs(60);
/// Tokens with an unrecorded use, in about a megabyte. Uses of further ones are dropped until there is room.
const PENDING_MAX: usize = 16_384;

/// Uses that this node has seen and not recorded yet.
#[derive(Default)]
pub(crate) struct TokenUses(Mutex<HashMap<Uuid, LastUse>>);

impl TokenUses {
    /// Forgets a use, unless a later one has replaced it.
    fn forget(&self, token: Uuid, used: LastUse) {
        let mut pending = self.0.lock();
        if pending.get(&token) == Some(&used) {
            pending.remove(&token);
        }
    }
}

impl Gateway {
    pub(crate) fn note_use(&self, token: Uuid, address: IpAddr) {
        // The owner's doctor is no use by the recipient.
        if crate::audit::is_doctor_token(token) {
            return;
        }
        let at = self.clock.wall();
        let address = address.to_canonical();
        let mut pending = self.token_uses.0.lock();
        if pending.len() < PENDING_MAX || pending.contains_key(&token) {
            pending.insert(token, LastUse { at, address });
        }
    }

    pub(crate) fn note_use_of(&self, grant: &Grant) {
        if let Some(client) = grant.client {
            self.note_use(grant.token_id, client);
        }
    }

    /// The last use of a token: the recorded one, or a later one on this node.
    pub fn last_use(&self, token: &Token) -> Option<LastUse> {
        let here = self.token_uses.0.lock().get(&token.id).copied();
        let uses = here.into_iter().chain(token.last_use);
        uses.max_by_key(|used| used.at)
    }

    /// Waits until the other nodes have had the time to record the first uses that they have seen.
    pub async fn wait_for_first_uses(&self, view: &ControlView) -> Result<(), ReadError> {
        if view.map()?.is_some_and(|map| map.nodes.len() > 1) {
            tokio::time::sleep(2 * RECORD_EVERY).await;
        }
        Ok(())
    }

    /// Starts the job that records uses in control state.
    pub fn record_token_uses(self: &Arc<Self>, jobs: &mut JobSet) {
        jobs.every("token-last-use", RECORD_EVERY, self, |gateway| async move {
            Ok(gateway.record_due_uses().await?)
        });
    }

    async fn record_due_uses(&self) -> Result<(), MetadataError> {
        if self.token_uses.0.lock().is_empty() {
            return Ok(());
        }
        let view = self.metadata.control(Freshness::Confirmed).await?;
        let due = self.due_uses(&view)?;
        if due.is_empty() {
            return Ok(());
        }
        let uses = due.iter().map(|(token, used)| TokenUse {
            token_id: Bytes::copy_from_slice(token.as_bytes()),
            last_use: Some(row::LastUse { at_ms: used.at.0, address: used.address.to_string() }),
        });
        let uses = uses.collect();
        let command = command::Kind::RecordTokenUses(RecordTokenUses { uses });
        if let outcome::Kind::Refused(refused) = self.metadata.propose_control(command).await? {
            tracing::warn!(detail = %refused.detail, "the last use of tokens was not recorded");
        }
        for (token, used) in due {
            self.token_uses.forget(token, used);
        }
        Ok(())
    }

    fn due_uses(&self, view: &ControlView) -> Result<Vec<(Uuid, LastUse)>, MetadataError> {
        let now = view.now(self.clock.wall());
        let pending = self.token_uses.0.lock().clone();
        let mut due = Vec::new();
        for (id, used) in pending {
            match view.token(id)?.map(|token| token.last_use) {
                None => self.token_uses.forget(id, used),
                Some(Some(recorded)) if recorded.at >= used.at => self.token_uses.forget(id, used),
                Some(Some(recorded)) if now < recorded.at.plus(RESOLUTION) => {}
                Some(_) => due.push((id, used)),
            }
            if due.len() == TOKEN_USES_MAX {
                break;
            }
        }
        Ok(due)
    }
}
