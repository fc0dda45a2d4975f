//! Keeps the rows of LDAP users in step with the directory.
//!
//! The control leader runs a round every `ldap.sync_interval`. Any node may run one at the same time, because each
//! command is based on the revision that its row had before the lookup.
//!
//! **Invariants:** a failed lookup changes nothing, and no round deletes an access key or a policy mapping.

use crate::access::Difference;
use crate::error::AdminError;
use crate::router::Admin;
use lakeport_gateway::audit::{Api, AuditLog, Event};
use lakeport_gateway::{Gateway, LdapUser, suspend_ldap_user};
use lakeport_iam::Action;
use lakeport_jobs::{Failure, JobSet, Round};
use lakeport_metadata::Freshness;
use lakeport_metadata::control::{
    ControlView, Group, LDAP_CONFIG, User, basis_revision, ldap_dn, ldap_name,
};
use lakeport_proto::control::{DeleteGroup, DeleteUser, LdapState, Reason, command, outcome};
use lakeport_settings::LDAP_SYNC_INTERVAL;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, timeout};

/// How often the job checks whether a round is due.
const TICK: Duration = Duration::from_secs(1);
/// A failed round is repeated once after this time, so that a lost connection does not double the time to a revocation.
const RETRY_AFTER: Duration = Duration::from_secs(5);
/// Users that are looked up over one connection, and then recorded.
const PAGE: usize = 64;
/// How long an administrator's request waits for its change to reach the users. The job does the rest.
const REQUEST_WAIT: Duration = Duration::from_secs(5);
/// How long a removed user without keys and policies, or a group without policies, stays listed.
const UNUSED_RETENTION: Duration = Duration::from_hours(24);
/// Who makes these changes, in the audit log. No user can have this name.
const AUDIT_PRINCIPAL: &str = "lakeport:ldap-sync";

#[derive(Clone)]
pub struct LdapSync {
    gateway: Arc<Gateway>,
    audit: Arc<dyn AuditLog>,
}

#[derive(Default)]
struct Schedule {
    /// When the last complete or failed round began.
    began: Option<Instant>,
    /// The revision up to which changes have been examined for the need of a round.
    revision: u64,
    /// Failed rounds in a row.
    n_failures: u64,
}

impl Admin {
    /// Applies a new configuration or group mapping to the users who are already known.
    pub(crate) async fn sync_ldap(&self) {
        if let Err(error) = self.try_sync_ldap().await {
            tracing::warn!(%error, "failed to apply an LDAP change at once");
        }
    }

    /// Fails unless every user was checked.
    pub(crate) async fn try_sync_ldap(&self) -> Result<(), AdminError> {
        if crate::plan::is_planning() {
            return Ok(());
        }
        let sync = LdapSync::new(Arc::clone(&self.gateway), Arc::new(self.audit.clone()));
        let (began, mut result) = (Instant::now(), Ok(false));
        while result == Ok(false)
            && let Some(left) = REQUEST_WAIT.checked_sub(began.elapsed())
        {
            result = Box::pin(sync.round(left)).await;
        }
        // So that this node's next request sees the result.
        self.control(Freshness::Linearizable).await?;
        match result? {
            true => Ok(()),
            false => Err(AdminError::unavailable("not all LDAP users could be checked in time")
                .with_remedy("wait for the next round of the job ldap-sync")),
        }
    }
}

impl LdapSync {
    pub fn new(gateway: Arc<Gateway>, audit: Arc<dyn AuditLog>) -> Self {
        Self { gateway, audit }
    }

    pub fn start(&self, jobs: &mut JobSet, is_leader: Arc<dyn Fn() -> bool + Send + Sync>) {
        let state = (self.clone(), is_leader);
        jobs.spawn("ldap-sync", &state, |(sync, is_leader), job| async move {
            job.allow_long_rounds();
            let mut schedule = Schedule::default();
            loop {
                job.round_after(TICK, async {
                    Box::pin(sync.poll(&mut schedule, is_leader())).await
                })
                .await;
            }
        });
    }

    async fn poll(&self, schedule: &mut Schedule, is_leader: bool) -> Result<Round, Failure> {
        let view = self.gateway.metadata().control(Freshness::Confirmed).await?;
        if !is_leader || view.is_read_only() || is_unused(&view)? {
            schedule.began = None;
            return Ok(Round::Done);
        }
        let interval = LDAP_SYNC_INTERVAL.get(&view);
        let interval = if schedule.n_failures == 1 { interval.min(RETRY_AFTER) } else { interval };
        let is_due = schedule.began.is_none_or(|began| began.elapsed() >= interval)
            || has_changes(&view, schedule.revision)?;
        schedule.revision = view.revision();
        drop(view);
        if !is_due {
            return Ok(Round::Pending);
        }
        let began = Instant::now();
        let result = self.round(Duration::MAX).await;
        schedule.began = (!matches!(result, Ok(false))).then_some(began);
        schedule.n_failures = if result.is_ok() { 0 } else { schedule.n_failures + 1 };
        Ok(Round::of(result.map(drop)))
    }

    async fn view(&self) -> Result<ControlView, AdminError> {
        Ok(self.gateway.metadata().control(Freshness::Linearizable).await?)
    }

    /// Returns `false` if the time ran out or a row changed meanwhile. A failure for one user does not stop the round.
    async fn round(&self, time: Duration) -> Result<bool, AdminError> {
        let (began, mut after) = (Instant::now(), ldap_name(""));
        let mut result = Ok(true);
        loop {
            let view = self.view().await?;
            let users = users_after(&view, &after)?;
            let updates =
                timeout(time.saturating_sub(began.elapsed()), self.updates(&view, &users));
            let Ok(updates) = updates.await else {
                return Ok(false);
            };
            for update in updates? {
                let applied = match update {
                    Ok(command) => self.apply(command).await,
                    Err(error) => Err(error),
                };
                result = result.and_then(|so_far| applied.map(|applied| so_far && applied));
            }
            match users.get(PAGE - 1) {
                Some(_) if began.elapsed() >= time => return Ok(false),
                Some(last) => after.clone_from(&last.name),
                None => break,
            }
        }
        self.remove_unused_groups().await?;
        result
    }

    /// Also connects when there are no users, so that the job reports a directory that is down.
    async fn updates(
        &self,
        view: &ControlView,
        users: &[User],
    ) -> Result<Vec<Result<command::Kind, AdminError>>, AdminError> {
        if self.gateway.ldap_config(view)?.is_none_or(|config| !config.enabled) {
            let active = users.iter().filter(|user| has_state(user, LdapState::LdapActive));
            let updates =
                active.filter_map(|user| suspend_ldap_user(user, LdapState::LdapUnchecked));
            return Ok(updates.map(Ok).collect());
        }
        let dns: Vec<String> =
            users.iter().filter_map(|user| ldap_dn(&user.name)).map(str::to_owned).collect();
        let lookups = self.gateway.find_ldap_users(view, &dns).await?;
        let updates =
            users.iter().zip(lookups).map(|(user, found)| self.update(view, user, found?));
        Ok(updates.filter_map(Result::transpose).collect())
    }

    fn update(
        &self,
        view: &ControlView,
        user: &User,
        found: Option<LdapUser>,
    ) -> Result<Option<command::Kind>, AdminError> {
        // A server may find an entry under a spelling that is another user here.
        if let Some(found) = found.filter(|found| ldap_name(&found.dn) == user.name) {
            return Ok(self.gateway.ldap_user_update(view, &found)?);
        }
        if has_state(user, LdapState::LdapMissing)
            && user.enabled
            && user.policies.is_empty()
            && user.description.is_empty()
            && user.updated.plus(UNUSED_RETENTION) < view.now(self.gateway.clock().wall())
            && view.access_keys_of(&user.name)?.is_empty()
        {
            let (name, based_on) = (user.name.clone(), basis_revision(user.revision));
            return Ok(Some(command::Kind::DeleteUser(DeleteUser { name, based_on })));
        }
        Ok(suspend_ldap_user(user, LdapState::LdapMissing))
    }

    async fn remove_unused_groups(&self) -> Result<(), AdminError> {
        let view = self.view().await?;
        for group in groups(&view)? {
            if group.policies.is_empty()
                && group.updated.plus(UNUSED_RETENTION) < view.now(self.gateway.clock().wall())
                && view.members(&group.name, None, 1)?.is_empty()
            {
                let delete =
                    DeleteGroup { name: group.name, based_on: basis_revision(group.revision) };
                self.apply(command::Kind::DeleteGroup(delete)).await?;
            }
        }
        Ok(())
    }

    /// Proposes a command and records it in the audit log. Returns `false` if another change came first.
    async fn apply(&self, command: command::Kind) -> Result<bool, AdminError> {
        let (view, now) = (self.view().await?, self.gateway.clock().wall());
        // A row that can't be described must not prevent a revocation.
        let difference = Difference::of_command(&view, &command, now).ok().flatten();
        let (action, detail) = match &command {
            command::Kind::PutUser(put) => {
                let user = put.user.clone().unwrap_or_default();
                let state = user.ldap.unwrap_or_default().state();
                let action = if state == LdapState::LdapActive {
                    Action::EnableUser
                } else {
                    Action::DisableUser
                };
                (action, format!("user={:?} state={}", user.name, state.as_str_name()))
            }
            // A key that was created during the lookup has not changed its owner's revision.
            command::Kind::DeleteUser(delete) if !view.access_keys_of(&delete.name)?.is_empty() => {
                return Ok(true);
            }
            command::Kind::DeleteUser(delete) => {
                (Action::DeleteUser, format!("user={:?}", delete.name))
            }
            _ => (Action::RemoveUserFromGroup, "removed a group without policies".to_owned()),
        };
        if let outcome::Kind::Refused(refused) =
            self.gateway.metadata().propose_control(command).await?
        {
            return match refused.reason() {
                Reason::StaleRevision | Reason::NoSuchUser | Reason::NoSuchGroup => Ok(false),
                _ => Err(AdminError::refused(&refused, &detail)),
            };
        }
        tracing::info!(%detail, "followed a change in the LDAP directory");
        let event = Event {
            request_id: self.gateway.random().next_u64(),
            api: Api::Admin,
            method: http::Method::PATCH,
            action: Some(action),
            principal: Some(AUDIT_PRINCIPAL.to_owned()),
            detail,
            changes: difference.iter().map(|difference| Arc::new(difference.recorded())).collect(),
            status: Some(200),
            is_complete: true,
            time_ms: now.0,
            ..Event::default()
        };
        self.audit.end_change(event).await;
        Ok(true)
    }
}

fn is_unused(view: &ControlView) -> Result<bool, AdminError> {
    let first = view.users(Some(ldap_name("").as_str()), 1)?;
    Ok(view.sealed_secret(LDAP_CONFIG)?.is_none() && first.iter().all(|user| user.ldap.is_none()))
}

fn has_state(user: &User, state: LdapState) -> bool {
    user.ldap.as_ref().is_some_and(|account| account.state() == state)
}

/// One page. The names of LDAP users have a common prefix, so they follow each other.
fn users_after(view: &ControlView, after: &str) -> Result<Vec<User>, AdminError> {
    let mut users = view.users(Some(after), PAGE)?;
    users.retain(|user| ldap_dn(&user.name).is_some());
    Ok(users)
}

fn groups(view: &ControlView) -> Result<Vec<Group>, AdminError> {
    let mut groups = view.groups(Some(ldap_name("").as_str()), usize::MAX)?;
    groups.retain(|group| ldap_dn(&group.name).is_some());
    Ok(groups)
}

/// Whether the configuration or a group has changed after a revision, or a user was added without a lookup.
fn has_changes(view: &ControlView, since: u64) -> Result<bool, AdminError> {
    let Some(config) = view.sealed_secret(LDAP_CONFIG)? else {
        return Ok(view.counters().keys_revision > since);
    };
    if config.revision > since || view.iam_revision() <= since {
        return Ok(config.revision > since);
    }
    let mut after = ldap_name("");
    loop {
        let mut users = users_after(view, &after)?;
        if users
            .iter()
            .any(|user| user.revision > since && has_state(user, LdapState::LdapUnchecked))
        {
            return Ok(true);
        }
        match users.pop() {
            Some(last) => after = last.name,
            None => return Ok(groups(view)?.iter().any(|group| group.revision > since)),
        }
    }
}
