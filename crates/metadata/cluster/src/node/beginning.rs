//! The last steps of a start: the node completes an unfinished bootstrap, and gets its incarnation
//! number from the control plane.

use super::bootstrap::{bootstrap_refused, first_members};
use super::groups::Groups;
use super::identity::{Beginning, IdentityRow};
use crate::error::Error;
use crate::log::GroupLog;
use crate::settings::Settings;
use crate::state::GroupState;
use crate::types::{Entry, LeaderId, LogId, Membership, Payload, PeerNode};
use lakeport_env::{Backoff, retry};
use lakeport_kv::{Durability, Kv};
use lakeport_metadata::{Freshness, MetadataClient, MetadataError, Plane};
use lakeport_proto::control::{
    Initialize, Reason, SetSetting, StartIncarnation, command::Kind as Command,
    outcome::Kind as Outcome,
};
use lakeport_settings_core::{FEATURE_LEVEL_HOLD, OLDEST_FEATURE_LEVEL};
use lakeport_types::NodeId;
use std::collections::BTreeMap;
use std::time::Duration;
use tokio::time::Instant;

/// The pause between attempts at a step that must eventually succeed.
pub(super) const RETRY: Backoff = Backoff::constant(Duration::from_millis(100));
/// How often a start logs that it is waiting for other nodes.
const LOG_EVERY: Duration = Duration::from_secs(15);

pub(super) fn start_timeout(started: Instant, source: MetadataError) -> Error {
    let waited_ms = u64::try_from(started.elapsed().as_millis()).unwrap_or(u64::MAX);
    Error::StartTimeout { waited_ms, source }
}

/// Writes the initial membership of a group that has a vote but an empty log. Blocks.
///
/// That state remains when the process dies after the vote guard has recorded the vote and before
/// the log has an entry. openraft would consider the group initialised, and wait for its peers
/// forever.
pub(super) fn begin_log(
    log: &GroupLog,
    state: &GroupState,
    me: NodeId,
    members: BTreeMap<u64, PeerNode>,
    kv: &dyn Kv,
) -> Result<(), Error> {
    let plane = log.plane();
    let is_empty = log.ends() == (None, None) && state.applied().0.is_none();
    if log.vote().is_none() || !is_empty {
        return Ok(());
    }
    let failed = |reason: String| Error::Raft { plane, reason };
    let voters = members.keys().copied().collect();
    let membership = Membership::new(vec![voters], members);
    let first = LeaderId { term: 0, node_id: me.0 };
    let entry = Entry {
        log_id: LogId::new(first, 0),
        payload: Payload::Membership(membership.map_err(|e| failed(e.to_string()))?),
    };
    let staged = log.stage(vec![entry]);
    let (batch, _) = staged.map_err(|e| failed(e.to_string()))?;
    kv.write(batch, Durability::Synced)?;
    Ok(())
}

impl Groups {
    /// Writes the groups' initial memberships and proposes the first command. Every step is
    /// idempotent.
    pub(super) async fn finish_bootstrap(
        &self,
        row: &IdentityRow,
        command: Initialize,
        settings: &Settings,
    ) -> Result<(), Error> {
        let me = row.identity.node.0;
        for group in self.all() {
            if let Some(members) = first_members(group.plane(), me, &command) {
                group.initialize(members).await?;
            }
        }
        let outcome =
            self.propose_with_retry(settings, || Command::Initialize(command.clone())).await?;
        match outcome {
            Outcome::Refused(refused) if refused.reason() != Reason::AlreadyBootstrapped => {
                Err(bootstrap_refused(&refused))
            }
            _ => Ok(()),
        }
    }

    /// Stores the feature level hold that this node was started with. This must precede the new
    /// incarnation, which announces the node's version and so lets any leader raise the level.
    async fn hold_level(&self, current: Option<u32>, settings: &Settings) -> Result<(), Error> {
        // A node without control state is new, and not part of an upgrade.
        let Some((level, current)) = settings.hold_feature_level.zip(current) else {
            return Ok(());
        };
        if level < OLDEST_FEATURE_LEVEL {
            tracing::warn!(
                "--hold-feature-level {level} is ignored: this version needs level {OLDEST_FEATURE_LEVEL} or higher; \
                 remove the flag or LAKEPORT_HOLD_FEATURE_LEVEL"
            );
            return Ok(());
        }
        if current > level {
            tracing::warn!(
                "--hold-feature-level {level} is ignored: the store is at level {current} already"
            );
            return Ok(());
        }
        let command = || {
            Command::SetSetting(SetSetting {
                key: FEATURE_LEVEL_HOLD.name().to_owned(),
                value: level.to_string(),
                source: "server".to_owned(),
                changed_by: format!("node {}", self.node),
                ..SetSetting::default()
            })
        };
        match self.propose_with_retry(settings, command).await? {
            Outcome::Refused(refused) => Err(Error::Raft {
                plane: Plane::Control,
                reason: format!("the feature level can't be held: {}", refused.detail),
            }),
            _ => Ok(()),
        }
    }

    /// Starts an incarnation of this node and returns its number. `level` is the cluster's feature
    /// level as the node last knew it.
    pub(super) async fn begin_incarnation(
        &self,
        level: Option<u32>,
        settings: &Settings,
    ) -> Result<u64, Error> {
        self.hold_level(level, settings).await?;
        let command = || {
            Command::StartIncarnation(StartIncarnation {
                node_id: self.node.0,
                cluster_address: settings.cluster_address.clone(),
                api_address: settings.api_address.clone(),
                feature_level: settings.feature_level,
            })
        };
        match self.propose_with_retry(settings, command).await? {
            Outcome::Incarnation(incarnation) => Ok(incarnation.number),
            Outcome::Refused(refused) => Err(Error::NotWanted { reason: refused.detail }),
            _ => Err(Error::Raft {
                plane: Plane::Control,
                reason: "unexpected response to a request for an incarnation".into(),
            }),
        }
    }

    /// Waits until this node's control replica has applied everything that was committed.
    pub(super) async fn get_control_state(&self, settings: &Settings) -> Result<(), Error> {
        let started = Instant::now();
        let read = || self.control(Freshness::Linearizable);
        let log = |error: &MetadataError| {
            tracing::info!(%error, "waiting for a replica of the control state");
            true
        };
        let view = retry(RETRY.within(settings.start_timeout), read, log).await;
        view.map(drop).map_err(|source| start_timeout(started, source))
    }

    /// Retries a proposal until it has an outcome or the start times out. The command must be safe
    /// to apply twice.
    async fn propose_with_retry(
        &self,
        settings: &Settings,
        command: impl Fn() -> Command,
    ) -> Result<Outcome, Error> {
        let started = Instant::now();
        let mut logged_at = started;
        let mut retries = RETRY.within(settings.start_timeout).start();
        loop {
            if logged_at.elapsed() > LOG_EVERY {
                logged_at = Instant::now();
                tracing::info!("waiting for a majority of the control plane's voters");
            }
            self.control.publish_outdated();
            match self.propose_control(command()).await {
                Ok(outcome) => return Ok(outcome),
                Err(MetadataError::Fatal { plane, reason }) => {
                    return Err(Error::Raft { plane, reason });
                }
                Err(error) => {
                    tracing::debug!(%error, "not yet");
                    if !retries.wait().await {
                        return Err(start_timeout(started, error));
                    }
                }
            }
        }
    }
}

/// Drops the bootstrap or join data from the identity row, because control state supersedes it.
pub(super) fn end_beginning(row: &IdentityRow, kv: &dyn Kv) -> Result<(), Error> {
    let row = IdentityRow { beginning: Beginning::Over, ..row.clone() };
    row.store(kv)
}
