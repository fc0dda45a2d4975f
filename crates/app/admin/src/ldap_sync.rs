//! Keeps the rows of LDAP users in step with the directory.
//!
//! The control leader runs a round of each [`Pass`] every `ldap.sync_interval`. Any node may run one at the same time, because each
//! command is based on the revision that its row had before the lookup.
//!
//! **Invariants:** an outage changes nothing, a revocation waits for no search of groups, and no round deletes an access key, a policy mapping or a grant.

use crate::access::Difference;
use crate::error::AdminError;
use crate::router::Admin;
use lakeport_gateway::audit::{Api, AuditLog, Event};
use lakeport_gateway::{Gateway, LdapError, LdapUser, suspend_ldap_user};
use lakeport_iam::Action;
use lakeport_jobs::{Failure, JobSet, Round};
use lakeport_metadata::Freshness;
use lakeport_metadata::control::{
    ControlView, LDAP_CONFIG, User, basis_revision, ldap_dn, ldap_name,
};
use lakeport_proto::control::{
    DeleteGroup, DeleteUser, GroupRow, LdapState, PutGroup, Reason, command, outcome,
};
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
/// How long a removed user without keys and permissions, or a group without permissions, stays listed.
const UNUSED_RETENTION: Duration = Duration::from_hours(24);
/// Who makes these changes, in the audit log. No user can have this name.
const AUDIT_PRINCIPAL: &str = "lakeport:ldap-sync";

#[derive(Clone)]
pub struct LdapSync {
    gateway: Arc<Gateway>,
    audit: Arc<dyn AuditLog>,
}

/// Each has its own job and connections.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Pass {
    /// Suspends the users who are disabled or gone.
    Status,
    /// Follows groups, and records the other users with their memberships.
    Groups,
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
        let began = Instant::now();
        let mut result = Ok(false);
        while result == Ok(false)
            && let Some(left) = REQUEST_WAIT.checked_sub(began.elapsed())
        {
            let (status, groups) = Box::pin(futures::future::join(
                sync.round(Pass::Status, left),
                sync.round(Pass::Groups, left),
            ))
            .await;
            result = status.and_then(|is_done| Ok(groups? && is_done));
        }
        // So that this node's next request sees the result.
        self.control(Freshness::Linearizable).await?;
        if result? {
            Ok(())
        } else {
            Err(AdminError::unavailable("not all LDAP users could be checked in time")
                .with_remedy("wait for the next round of the jobs ldap-sync and ldap-groups"))
        }
    }
}

impl LdapSync {
    pub fn new(gateway: Arc<Gateway>, audit: Arc<dyn AuditLog>) -> Self {
        Self { gateway, audit }
    }

    pub fn start(&self, jobs: &mut JobSet, is_leader: Arc<dyn Fn() -> bool + Send + Sync>) {
        for (name, pass) in [("sync", Pass::Status), ("groups", Pass::Groups)] {
            let state = (self.clone(), pass, Arc::clone(&is_leader));
            jobs.spawn(
                &format!("ldap-{name}"),
                &state,
                |(sync, pass, is_leader), job| async move {
                    job.allow_long_rounds();
                    let mut schedule = Schedule::default();
                    loop {
                        job.round_after(TICK, async {
                            Box::pin(sync.poll(pass, &mut schedule, is_leader())).await
                        })
                        .await;
                    }
                },
            );
        }
    }

    async fn poll(
        &self,
        pass: Pass,
        schedule: &mut Schedule,
        is_leader: bool,
    ) -> Result<Round, Failure> {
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
        let result = self.round(pass, Duration::MAX).await;
        schedule.began = (!matches!(result, Ok(false))).then_some(began);
        schedule.n_failures = if result.is_ok() { 0 } else { schedule.n_failures + 1 };
        if pass == Pass::Groups && result.is_ok() {
            return Ok(Round::of(self.report_missing_groups(&self.view().await?)));
        }
        Ok(Round::of(result.map(drop)))
    }

    async fn view(&self) -> Result<ControlView, AdminError> {
        Ok(self.gateway.metadata().control(Freshness::Linearizable).await?)
    }

    /// Returns `false` if the time ran out or a row changed meanwhile. A failure for one user does not stop the round.
    async fn round(&self, pass: Pass, time: Duration) -> Result<bool, AdminError> {
        let began = Instant::now();
        let mut after = ldap_name("");
        let mut result = match pass {
            Pass::Status => Ok(true),
            Pass::Groups => self.follow_groups(time).await,
        };
        loop {
            let view = self.view().await?;
            let users = users_after(&view, &after)?;
            let updates =
                timeout(time.saturating_sub(began.elapsed()), self.updates(pass, &view, &users));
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
        if pass == Pass::Groups {
            self.remove_unused_groups().await?;
        }
        result
    }

    fn is_enabled(&self, view: &ControlView) -> Result<bool, AdminError> {
        Ok(self.gateway.ldap_config(view)?.is_some_and(|config| config.enabled))
    }

    /// Records the ID and the current DN of each group that has permissions.
    async fn follow_groups(&self, time: Duration) -> Result<bool, AdminError> {
        let view = self.view().await?;
        let mut is_done = true;
        if self.is_enabled(&view)? {
            let Ok(found) = timeout(time, self.gateway.follow_ldap_groups(&view)).await else {
                return Ok(false);
            };
            for (group, entry) in
                found?.into_iter().filter(|(group, entry)| group.ldap.as_ref() != Some(entry))
            {
                let based_on = basis_revision(group.revision);
                let group = Some(GroupRow { ldap: Some(entry), ..group.into() });
                is_done &= self
                    .apply(command::Kind::PutGroup(PutGroup {
                        group,
                        based_on,
                        expected_members: None,
                    }))
                    .await?;
            }
        }
        Ok(is_done)
    }

    fn report_missing_groups(&self, view: &ControlView) -> Result<(), AdminError> {
        let missing = view
            .ldap_groups()?
            .into_iter()
            .find(|group| group.is_missing() && group.has_permissions());
        match missing {
            Some(group) if group.policies.is_empty() && self.is_enabled(view)? => {
                Err(AdminError::invalid(format!(
                    "the group '{}' has table grants, and is no longer below group_search_base_dn, so they have no effect. Move \
                     it back, or remove them with `lakeport table revoke`; `lakeport admin group info` lists them",
                    group.name
                )))
            }
            Some(group) if self.is_enabled(view)? => Err(AdminError::invalid(format!(
                "the group '{}' has policies, and is no longer below group_search_base_dn. It grants nothing, and its last members \
                 keep its Deny statements. Move it back, or run `lakeport admin idp ldap policy detach ALIAS {} --group {}`",
                group.name,
                group.policies.join(" "),
                lakeport_diagnostics::shell_word(&group.name)
            ))),
            _ => Ok(()),
        }
    }

    /// Also connects when there are no users, so that the job reports a directory that is down.
    async fn updates(
        &self,
        pass: Pass,
        view: &ControlView,
        users: &[User],
    ) -> Result<Vec<Result<command::Kind, AdminError>>, AdminError> {
        if !self.is_enabled(view)? {
            let active = users
                .iter()
                .filter(|user| pass == Pass::Status && has_state(user, LdapState::LdapActive));
            let updates =
                active.filter_map(|user| suspend_ldap_user(user, LdapState::LdapUnchecked));
            return Ok(updates.map(Ok).collect());
        }
        let lookups = self.gateway.find_ldap_users(view, users, pass == Pass::Groups).await?;
        let mut updates = Vec::new();
        for (user, found) in users.iter().zip(lookups) {
            if pass == Pass::Status
                && matches!(found, Err(LdapError::StatusHidden(_)))
                && has_state(user, LdapState::LdapActive)
            {
                updates.extend(suspend_ldap_user(user, LdapState::LdapUnchecked).map(Ok));
            }
            updates.extend(
                found
                    .map_err(AdminError::from)
                    .and_then(|found| self.update(pass, view, user, found))
                    .transpose(),
            );
        }
        Ok(updates)
    }

    fn update(
        &self,
        pass: Pass,
        view: &ControlView,
        user: &User,
        found: Option<LdapUser>,
    ) -> Result<Option<command::Kind>, AdminError> {
        if found.iter().any(|found| !found.is_disabled) != (pass == Pass::Groups) {
            return Ok(None);
        }
        if let Some(found) = found {
            return Ok(self.gateway.ldap_user_update(view, &user.name, &found)?);
        }
        if has_state(user, LdapState::LdapMissing)
            && user.enabled
            && !user.has_permissions()
            && user.description.is_empty()
            && user.updated.plus(UNUSED_RETENTION) < view.now(self.gateway.clock().wall())
            && view.access_keys_of(&user.name)?.is_empty()
        {
            let name = user.name.clone();
            let based_on = basis_revision(user.revision);
            return Ok(Some(command::Kind::DeleteUser(DeleteUser { name, based_on })));
        }
        Ok(suspend_ldap_user(user, LdapState::LdapMissing))
    }

    async fn remove_unused_groups(&self) -> Result<(), AdminError> {
        let view = self.view().await?;
        for group in view.ldap_groups()? {
            if !group.has_permissions()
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
        let view = self.view().await?;
        let now = self.gateway.clock().wall();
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
            command::Kind::PutGroup(put) => {
                let GroupRow { name, ldap, .. } = put.group.clone().unwrap_or_default();
                let entry = ldap.unwrap_or_default();
                (
                    if entry.is_missing { Action::DisableGroup } else { Action::EnableGroup },
                    format!("group={name:?} dn={:?}", entry.dn),
                )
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
            None => return Ok(view.ldap_groups()?.iter().any(|group| group.revision > since)),
        }
    }
}
