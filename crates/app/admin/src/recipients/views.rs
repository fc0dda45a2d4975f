//! Recipients, tokens and profiles as the API returns them.

use super::access::granted_shares;
use super::properties::RequiredProperties;
use crate::error::AdminError;
use crate::json::{print_profile_time, print_time};
use crate::router::Admin;
use lakeport_admin_api::{Federation, Limits, Profile, RecipientView, TokenType, TokenView};
use lakeport_catalog::SHARES_BASE;
use lakeport_diagnostics::{Advice, Warning};
use lakeport_gateway::{Caller, OAUTH_TOKEN_PATH, Resource, expires_soon};
use lakeport_iam::Action;
use lakeport_metadata::control::{ControlView, RateLimits, Recipient, Token, TokenKind};
use lakeport_proto::control as row;
use lakeport_settings::parse::interval_text;
use lakeport_types::TimestampMs;

/// Another node's clock may have dated a token.
const CLOCK_SLACK: std::time::Duration = std::time::Duration::from_secs(60);

impl Admin {
    pub(crate) async fn recipient_view(
        &self,
        caller: &Caller,
        view: &ControlView,
        recipient: Recipient,
    ) -> Result<RecipientView, AdminError> {
        self.recipient_in_list(caller, view, recipient, &mut RequiredProperties::new()).await
    }

    pub(super) async fn recipient_in_list(
        &self,
        caller: &Caller,
        view: &ControlView,
        recipient: Recipient,
        required: &mut RequiredProperties,
    ) -> Result<RecipientView, AdminError> {
        let name = recipient.name.unwrap_or_default();
        let granted = granted_shares(view, recipient.id)?;
        let n_granted = granted.len();
        let shares = granted.into_iter().map(|share| share.name).collect();
        let resource = |share: &String| Resource::NamedShare(share.clone());
        let mut shares = caller.allowed(caller.action(), shares, resource).await?;
        shares.sort();
        let mut tokens = view.tokens_of_recipient(recipient.id)?;
        tokens.sort_by_key(|token| (token.created, token.id));
        let uses = tokens.iter().filter_map(|t| self.gateway.last_use(t));
        let last_use = uses.chain(recipient.last_use).max_by_key(|used| used.at);
        let resource = Resource::NamedRecipient(name.clone());
        if !caller.allows_also(Action::DeltaSharingListTokens, &resource).await? {
            tokens.clear();
        }
        let now = view.now(self.gateway.clock().wall());
        let warnings = tokens.iter().filter_map(|token| warning(view, token, now));
        let mut warnings =
            Vec::from_iter(warnings.map(|text| Warning::new(Advice::CredentialExpires, text)));
        let mut problems = Vec::from_iter(
            tokens.iter().filter_map(|token| problem(view, token, now)).map(str::to_owned),
        );
        problems.extend((recipient.n_tokens == 0).then(|| "no token".to_owned()));
        warnings.extend(super::properties::warnings(
            view,
            &recipient.properties,
            &shares,
            required,
        )?);
        for needs in shares.iter().map(|share| &required[share]) {
            let missing = needs.missing(&recipient.properties);
            problems.extend(missing.map(|name| format!("lacks property {name}")));
            let ambiguous = needs.with_several_values(&recipient.properties);
            problems.extend(ambiguous.map(|name| format!("several values of property {name}")));
        }
        problems.sort();
        problems.dedup();
        let tokens = tokens.into_iter().map(|token| self.token_view(view, token));
        Ok(RecipientView {
            id: recipient.id.to_string(),
            name,
            description: recipient.description,
            hidden_shares: n_granted - shares.len(),
            shares,
            allowed_addresses: recipient.allowed_addresses,
            endpoint: recipient.endpoint,
            properties: recipient.properties,
            suspended: recipient.is_suspended,
            limits: limits_view(recipient.limits),
            token_count: recipient.n_tokens,
            tokens: tokens.collect::<Result<_, _>>()?,
            created_at: print_time(recipient.created),
            last_used_at: last_use.map(|used| print_time(used.at)),
            last_used_from: last_use.map(|used| used.address.to_string()),
            revision: recipient.revision,
            warnings,
            problems,
            widens: Vec::new(),
        })
    }

    pub(crate) fn token_view(
        &self,
        view: &ControlView,
        token: Token,
    ) -> Result<TokenView, AdminError> {
        let now = view.now(self.gateway.clock().wall());
        let last_use = self.gateway.last_use(&token);
        let share = token.share.map(|id| view.share_by_id(id)).transpose()?;
        let share = share.flatten().map(|s| (s.id.to_string(), s.name));
        let (share_id, share_name) = share.unwrap_or_default();
        Ok(TokenView {
            token_id: token.id.to_string(),
            expired: is_over(&token, now),
            expires_soon: expires_soon(view, &token, now),
            description: token.description,
            share_id,
            share_name,
            created_at: print_time(token.created),
            expires_at: token.expires.map(print_time),
            token_type: token_type(token.kind),
            recipient: view.recipient(token.recipient)?.and_then(|r| r.name),
            created_by: token.created_by,
            last_used_at: last_use.map(|used| print_time(used.at)),
            last_used_from: last_use.map(|used| used.address.to_string()),
            link_expires_at: token.link_expires.map(print_time),
            replaced_by: token.replaced_by.map(|id| id.to_string()),
            pending_overlap: token.pending_overlap.map(|time| interval_text(time.as_secs().max(1))),
            limits: limits_view(token.limits),
            federation: token.federation.map(|policy| Federation {
                issuer: policy.issuer,
                audiences: policy.audiences,
                subject_claim: Some(policy.subject_claim),
                subjects: policy.subjects,
            }),
            revision: token.revision,
        })
    }
}

/// Whether a token has expired, or its activation link did so unused.
pub(crate) fn is_over(token: &Token, now: TimestampMs) -> bool {
    token.is_expired(now) || token.link_expires.is_some_and(|end| end <= now)
}

fn problem(view: &ControlView, token: &Token, now: TimestampMs) -> Option<&'static str> {
    let problems = [
        (token.is_expired(now), "token expired"),
        (is_over(token, now), "link expired"),
        (token.link_expires.is_some(), "link not used yet"),
        (expires_soon(view, token, now), "token expires soon"),
    ];
    problems
        .into_iter()
        .find(|(applies, _)| *applies && !token.is_replaced())
        .map(|(_, problem)| problem)
}

fn warning(view: &ControlView, token: &Token, now: TimestampMs) -> Option<String> {
    let id = token.id;
    if token.is_replaced() {
        None
    } else if token.is_expired(now) {
        Some(format!("token {id} has expired"))
    } else if is_over(token, now) {
        Some(format!("the activation link of token {id} expired unused"))
    } else if token.kind != TokenKind::Oidc
        && lakeport_settings::SHARING_MAX_TOKEN_LIFETIME
            .get(view)
            .is_some_and(|max| token.expires.is_none_or(|end| end > now.plus(max + CLOCK_SLACK)))
    {
        Some(format!("token {id} outlives delta_sharing.max_token_lifetime: rotate it"))
    } else {
        let end = token.expires.filter(|_| expires_soon(view, token, now))?;
        Some(format!("token {id} expires at {}", print_time(end)))
    }
}

pub(super) fn token_type(kind: TokenKind) -> TokenType {
    kind.as_str().to_owned().into()
}

pub(crate) fn limits_view(limits: RateLimits) -> Limits {
    Limits {
        requests_per_second: limits.requests_per_second,
        concurrency: limits.concurrency,
        bytes_per_second: limits.bytes_per_second,
    }
}

pub(crate) fn limits_row(limits: Limits) -> row::RateLimits {
    row::RateLimits {
        requests_per_second: limits.requests_per_second,
        concurrency: limits.concurrency,
        bytes_per_second: limits.bytes_per_second,
    }
}

/// The file that a recipient's client is given. With federation the recipient fills in its own provider.
pub(crate) fn profile(endpoint: &str, token: &Token, secret: &str) -> Profile {
    let common = Profile {
        share_credentials_version: 1,
        endpoint: format!("{endpoint}/_delta-sharing/v1"),
        expiration_time: token.expires.map(print_profile_time),
        // For clients that know Iceberg and not Delta Sharing. They add the version themselves.
        iceberg_endpoint: Some(format!("{endpoint}{SHARES_BASE}")),
        ..Profile::default()
    };
    let (token_endpoint, client_id, client_secret) = match token.kind {
        TokenKind::Bearer => {
            return Profile { bearer_token: secret.to_owned(), ..common };
        }
        TokenKind::Oauth => {
            (format!("{endpoint}{OAUTH_TOKEN_PATH}"), token.recipient.to_string(), secret)
        }
        TokenKind::Oidc => {
            ("YOUR_TOKEN_ENDPOINT".to_owned(), "YOUR_CLIENT_ID".to_owned(), "YOUR_CLIENT_SECRET")
        }
    };
    Profile {
        share_credentials_version: 2,
        profile_type: Some("oauth_client_credentials".to_owned()),
        token_endpoint: Some(token_endpoint),
        client_id: Some(client_id),
        client_secret: Some(client_secret.to_owned()),
        ..common
    }
}
