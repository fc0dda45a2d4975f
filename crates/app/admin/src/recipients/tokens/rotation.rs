//! Rotations by the provider and in the portal.
//!
//! A secret is not stored, so a repeat of a rotation can't return the same one. It removes the unused replacement instead, and
//! issues another. The old token's end never moves later.

use super::{Replacement, Wanted, link_ttl};
use crate::error::AdminError;
use crate::json::Body;
use crate::recipients::access::{authorize_shares, granted_shares};
use crate::recipients::bytes_of;
use crate::recipients::views::is_over;
use crate::router::Admin;
use crate::tokens::{lifetime, token_id, within_maximum};
use axum::Json;
use axum::extract::{Path, State};
use http::StatusCode;
use lakeport_admin_api::{RecipientToken, TokenRotation};
use lakeport_diagnostics::Code;
use lakeport_gateway::{AuthError, Caller, RecipientInfo, Resource, audit};
use lakeport_iam::Action;
use lakeport_metadata::Freshness;
use lakeport_metadata::control::{ControlView, REPEATABLE_ROTATION, Token, TokenKind};
use lakeport_proto::control::{RemoveToken, command};
use lakeport_types::{ErrorClass, TimestampMs};
use std::time::Duration;
use uuid::Uuid;

/// Time for a recipient to install the new token.
const OVERLAP: Duration = Duration::from_secs(86_400);
/// How long a response may be presumed lost. Later, an unused profile is more likely waiting for a rare job.
pub(in crate::recipients) const REPEAT_PERIOD: Duration = Duration::from_hours(1);

/// The token to rotate.
struct Choice {
    old: Token,
    /// Its unused replacement, if this repeats a rotation.
    superseded: Option<Token>,
}

impl Choice {
    fn replacement(&self, overlap: Duration) -> Replacement {
        let superseded = self.superseded.as_ref().map(|token| token.id);
        Replacement { old: self.old.id, overlap, superseded }
    }
}

/// The tokens of a recipient, with the uses that this node has not recorded yet.
pub(in crate::recipients) struct Tokens {
    all: Vec<Token>,
    now: TimestampMs,
    allows_repeats: bool,
}

pub(super) async fn rotate(
    State(admin): State<Admin>,
    caller: Caller,
    Path(name): Path<String>,
    body: Body<TokenRotation>,
) -> Result<(StatusCode, Json<RecipientToken>), AdminError> {
    let (view, recipient) = admin.recipient_to_issue_for(&caller, &name).await?;
    // It also ends the old token.
    let action = Action::DeltaSharingDeleteToken;
    let resource = Resource::NamedRecipient(name);
    caller.authorize_also(action, &resource).await?;
    authorize_shares(&caller, action, &granted_shares(&view, recipient.id)?).await?;
    let request = body.parse_or_default()?;
    let overlap = match request.overlap.as_deref() {
        Some("0" | "0s" | "0m" | "0h" | "0d") => Duration::ZERO,
        text => lifetime(&admin, "overlap", text)?.unwrap_or(OVERLAP),
    };
    let user = caller.principal.name();
    let named = request.token_id.as_deref();
    let choose = |tokens: &Tokens| tokens.for_provider(named, &user);
    let choice = admin.choose_token(&view, recipient.id, choose).await?;
    // The first rotation may have shortened the old token's lifetime.
    let newest = choice.superseded.as_ref().unwrap_or(&choice.old);
    let old_ttl = newest.expires.map(|end| end.0.saturating_sub(newest.created.0));
    let old_ttl = old_ttl.map(|ms| Duration::from_secs(ms.div_ceil(1_000)));
    let ttl = lifetime(&admin, "expires", request.expires.as_deref())?;
    if ttl.is_none() && old_ttl == Some(Duration::ZERO) {
        let message = "a restore or a failover ended this token, so its lifetime is not known";
        return Err(
            AdminError::invalid(message).with_remedy("pass `--expires 90d`, or another lifetime")
        );
    }
    let wanted = Wanted {
        replaces: Some(choice.replacement(overlap)),
        kind: choice.old.kind,
        description: choice.old.description,
        ttl: within_maximum(&view, ttl, old_ttl)?,
        link_ttl: link_ttl(&admin, request.activation_link, request.link_expires.as_deref())?,
        limits: choice.old.limits.into(),
        federation: None,
        not_after: None,
    };
    let issued = admin.issue(&caller, recipient, wanted).await?;
    Ok((StatusCode::CREATED, Json(issued)))
}

impl Admin {
    /// Replaces the caller's own token. The new one expires when the old one would have: only the provider extends access.
    pub(in crate::recipients) async fn rotate_own(
        &self,
        caller: &Caller,
        own: &RecipientInfo,
    ) -> Result<RecipientToken, AdminError> {
        let view = self.control(Freshness::Linearizable).await?;
        let found = view.recipient(own.recipient_id)?.filter(|recipient| !recipient.is_suspended);
        let recipient = found.ok_or(AuthError::InvalidToken)?;
        let user = caller.principal.name();
        let choose = |tokens: &Tokens| tokens.for_holder(own.token_id, &user);
        let choice = self.choose_token(&view, recipient.id, choose).await?;
        let wanted = Wanted {
            replaces: Some(choice.replacement(OVERLAP)),
            not_after: choice.superseded.as_ref().unwrap_or(&choice.old).expires,
            kind: choice.old.kind,
            description: choice.old.description,
            ttl: within_maximum(&view, None, None)?,
            link_ttl: None,
            limits: choice.old.limits.into(),
            federation: None,
        };
        self.issue(caller, recipient, wanted).await
    }

    /// Removes the token that the caller's has replaced, if that is still valid.
    pub(in crate::recipients) async fn end_overlap(
        &self,
        own: &RecipientInfo,
    ) -> Result<(), AdminError> {
        let view = self.control(Freshness::Linearizable).await?;
        let tokens = self.tokens_with_uses(&view, own.recipient_id)?;
        let Some(old) = tokens.in_overlap_with(own.token_id) else {
            return Ok(());
        };
        audit::detail(&format_args!("ended={}", old.id));
        let command = command::Kind::RemoveToken(RemoveToken { token_id: bytes_of(old.id) });
        self.propose(command, "the previous token").await.map(drop)
    }

    pub(in crate::recipients) fn tokens_with_uses(
        &self,
        view: &ControlView,
        recipient: Uuid,
    ) -> Result<Tokens, AdminError> {
        let mut all = view.tokens_of_recipient(recipient)?;
        for token in &mut all {
            token.last_use = self.gateway.last_use(token);
        }
        Ok(Tokens {
            all,
            now: view.now(self.gateway.clock().wall()),
            allows_repeats: view.has_level(REPEATABLE_ROTATION)?,
        })
    }

    /// Before a secret is taken for unused, the other nodes get the time to record a use of it.
    async fn choose_token(
        &self,
        view: &ControlView,
        recipient: Uuid,
        choose: impl Fn(&Tokens) -> Result<Choice, AdminError>,
    ) -> Result<Choice, AdminError> {
        let choice = choose(&self.tokens_with_uses(view, recipient)?)?;
        if choice.superseded.as_ref().is_none_or(|token| token.link_expires.is_some()) {
            return Ok(choice);
        }
        self.gateway.wait_for_first_uses(view).await?;
        let view = self.control(Freshness::Linearizable).await?;
        choose(&self.tokens_with_uses(&view, recipient)?)
    }
}

impl Tokens {
    fn get(&self, id: Uuid) -> Option<&Token> {
        self.all.iter().find(|token| token.id == id)
    }

    fn replaced_by(&self, id: Uuid) -> Option<&Token> {
        self.all.iter().find(|token| token.replaced_by == Some(id))
    }

    /// The valid token that this one has replaced.
    pub(in crate::recipients) fn in_overlap_with(&self, id: Uuid) -> Option<&Token> {
        self.replaced_by(id).filter(|old| !old.is_expired(self.now))
    }

    fn may_supersede(&self, token: &Token) -> bool {
        self.allows_repeats && token.last_use.is_none() && token.replaced_by.is_none()
    }

    /// Whether the holder of a token, who acts as `user`, could rotate it now.
    pub(in crate::recipients) fn is_rotatable(&self, id: Uuid, user: &str) -> bool {
        self.for_holder(id, user).is_ok()
    }

    /// A holder repeats only its own rotation: the provider may have rotated the token to lock a thief out.
    fn for_holder(&self, id: Uuid, user: &str) -> Result<Choice, AdminError> {
        let old = self.get(id).ok_or(AuthError::InvalidToken)?.clone();
        let Some(by) = old.replaced_by else {
            return Ok(Choice { old, superseded: None });
        };
        let new = self.get(by).filter(|new| new.created_by == user && self.may_supersede(new));
        let new = new.ok_or_else(|| {
            AdminError::invalid("this token was already rotated")
                .with_remedy("use the new profile, or ask the provider for one")
        })?;
        Ok(Choice { old, superseded: Some(new.clone()) })
    }

    fn for_provider(&self, named: Option<&str>, user: &str) -> Result<Choice, AdminError> {
        let token = named.map_or_else(|| self.only_current(), |text| self.named(text))?;
        if let Some(by) = token.replaced_by {
            let rotated = AdminError::invalid("this token was already rotated");
            return match self.get(by) {
                Some(new) if self.may_supersede(new) => {
                    Ok(Choice { old: token.clone(), superseded: Some(new.clone()) })
                }
                Some(_) => Err(rotated
                    .with_remedy(format!("rotate its replacement, {by}, or remove this one"))),
                None => Err(rotated.with_remedy("its replacement was removed: create a new token")),
            };
        }
        let may_be_lost = named.is_none()
            && token.created_by == user
            && token.activated.is_none()
            && self.now < token.created.plus(REPEAT_PERIOD);
        let is_repeat = self.may_supersede(token) && (may_be_lost || token.link_expires.is_some());
        Ok(match self.replaced_by(token.id).filter(|_| is_repeat) {
            Some(old) => Choice { old: old.clone(), superseded: Some(token.clone()) },
            None => Choice { old: token.clone(), superseded: None },
        })
    }

    fn named(&self, text: &str) -> Result<&Token, AdminError> {
        let token = self.get(token_id(text)?);
        let token = token.ok_or_else(|| AdminError::no_such("NoSuchToken", "token", text))?;
        if token.kind == TokenKind::Oidc {
            return Err(AdminError::invalid("an oidc token has no secret to rotate")
                .with_remedy("create a new token, and remove this one"));
        }
        Ok(token)
    }

    /// The only token with a secret that was not rotated, preferring those that still give access.
    fn only_current(&self) -> Result<&Token, AdminError> {
        let mut tokens = Vec::from_iter(&self.all);
        tokens.retain(|token| token.kind != TokenKind::Oidc && token.replaced_by.is_none());
        tokens.retain(|token| !audit::is_doctor_token(token.id));
        // An expired link stands for the token that it was to replace.
        let is_live =
            |token: &&Token| !is_over(token, self.now) || self.in_overlap_with(token.id).is_some();
        if tokens.iter().any(is_live) {
            tokens.retain(is_live);
        }
        if tokens.len() > 1 {
            let ids: Vec<String> = tokens.iter().map(|token| token.id.to_string()).collect();
            return Err(AdminError::invalid("the recipient has several tokens")
                .with_remedy(format!("name the one to rotate: {}", ids.join(", "))));
        }
        tokens.pop().ok_or_else(|| {
            let message = "the recipient has no token to rotate";
            AdminError::new(ErrorClass::NotFound, "NoSuchToken", message)
                .with_remedy("create one with `lakeport recipient token create ALIAS/RECIPIENT`")
                .with_code(Code::NoTokenToRotate)
        })
    }
}
