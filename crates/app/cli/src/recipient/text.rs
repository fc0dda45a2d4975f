//! Recipients and their tokens as text for people.

use super::limits::limits_text;
use crate::local_time::{local, local_or_never};
use crate::output::table;
use lakeport_admin_api::{RecipientToken, RecipientView, TokenType, TokenView};

pub(super) const HEADINGS: [&str; 6] =
    ["NAME", "STATE", "SHARES", "TOKENS", "LAST USED", "DESCRIPTION"];
pub(super) const TOKEN_HEADINGS: [&str; 7] =
    ["TOKEN ID", "TYPE", "STATE", "EXPIRES", "LAST USED", "LIMITS", "DESCRIPTION"];

pub(super) fn row(recipient: &RecipientView) -> Vec<String> {
    vec![
        recipient.name.clone(),
        recipient
            .problems
            .iter()
            .fold(state(recipient).to_owned(), |all, one| format!("{all}, {one}")),
        shares(recipient),
        recipient.token_count.to_string(),
        local_or_never(recipient.last_used_at.as_deref()),
        recipient.description.clone(),
    ]
}

pub(super) fn token_row(token: &TokenView) -> Vec<String> {
    let state = match token {
        TokenView { expired: true, .. } => "expired",
        TokenView { pending_overlap: Some(_), .. } => "rotation pending",
        TokenView { replaced_by: Some(_), .. } => "rotated",
        TokenView { link_expires_at: Some(_), .. } => "not activated",
        TokenView { expires_soon: true, .. } => "expires soon",
        _ => "active",
    };
    vec![
        token.token_id.clone(),
        token.token_type.to_string(),
        state.to_owned(),
        local_or_never(token.expires_at.as_deref()),
        last_use(token.last_used_at.as_deref(), token.last_used_from.as_deref()),
        limits_text(token.limits),
        token.description.clone(),
    ]
}

pub(super) fn info(recipient: &RecipientView) -> String {
    let addresses = match recipient.allowed_addresses.as_slice() {
        [] => "any".to_owned(),
        ranges => ranges.join(", "),
    };
    let used = last_use(recipient.last_used_at.as_deref(), recipient.last_used_from.as_deref());
    let mut lines = vec![
        format!("Recipient: {}", recipient.name),
        format!("ID: {}", recipient.id),
        format!("State: {}", state(recipient)),
        format!("Shares: {}", shares(recipient)),
        format!("Allowed addresses: {addresses}"),
        format!("Endpoint: {}", recipient.endpoint.as_deref().unwrap_or("default")),
        format!("Limits: {}", limits_text(recipient.limits)),
        format!("Created: {}", local(&recipient.created_at)),
        format!("Last used: {used}"),
    ];
    if !recipient.description.is_empty() {
        lines.push(format!("Description: {}", recipient.description));
    }
    lines.extend(
        recipient
            .properties
            .iter()
            .map(|(name, values)| format!("Property {name}: {}", serde_json::json!(values))),
    );
    lines.push(format!("Tokens: {}", recipient.token_count));
    if !recipient.tokens.is_empty() {
        lines.push(table(&TOKEN_HEADINGS, recipient.tokens.iter().map(token_row)));
    }
    for token in &recipient.tokens {
        if let Some(policy) = &token.federation {
            lines.push(format!(
                "Token {} accepts issuer {}, audience {}, {} {}",
                token.token_id,
                policy.issuer,
                policy.audiences.join(" or "),
                policy.subject_claim.as_deref().unwrap_or("sub"),
                policy.subjects.join(" or "),
            ));
        }
    }
    lines.join("\n")
}

pub(super) fn issued(token: &RecipientToken) -> String {
    let mut lines = vec![
        format!("Token created for recipient '{}'.", token.recipient),
        format!("Token ID: {}", token.token_id),
        format!("Type: {}", token.token_type),
        format!("Expires: {}", local_or_never(token.expires_at.as_deref())),
    ];
    if let Some(old) = &token.replaced {
        let end = local_or_never(old.expires_at.as_deref());
        let id = &old.token_id;
        lines.push(match &old.pending_overlap {
            Some(overlap) => {
                format!("Replaces: {id}, which ends {overlap} after the link is used (own expiry: {end})")
            }
            None => format!("Replaces: {id}, valid until {end}"),
        });
    }
    if let Some(id) = &token.superseded {
        lines.push(format!("Removed: {id}, the unused token of the previous rotation"));
    }
    if let Some(url) = &token.activation_url {
        let end = local_or_never(token.link_expires_at.as_deref());
        lines.push(format!(
            "Send this link to the recipient. It works once, until {end}, and won't be shown again."
        ));
        lines.push(url.clone());
    }
    if let Some(profile) = &token.profile {
        lines.push(String::from(match token.token_type {
            TokenType::Oidc => {
                "The recipient completes this profile with the values of its own identity provider."
            }
            _ => "Save this profile securely. It won't be shown again.",
        }));
        lines.push(serde_json::to_string_pretty(profile).unwrap_or_default());
    }
    lines.join("\n")
}

fn state(recipient: &RecipientView) -> &'static str {
    if recipient.suspended { "suspended" } else { "active" }
}

fn shares(recipient: &RecipientView) -> String {
    let mut names = recipient.shares.clone();
    if recipient.hidden_shares > 0 {
        names.push(format!("({} hidden)", recipient.hidden_shares));
    }
    if names.is_empty() { "none".to_owned() } else { names.join(", ") }
}

fn last_use(at: Option<&str>, from: Option<&str>) -> String {
    match from {
        Some(address) => format!("{} from {address}", local_or_never(at)),
        None => local_or_never(at),
    }
}
