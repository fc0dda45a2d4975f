use super::shape::{RowShapeError, uuid};
use lakeport_proto::control::{GroupPolicy, IdentityProviderRow};
use lakeport_types::TimestampMs;
use uuid::Uuid;

/// An OpenID Connect provider whose tokens are taken.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct IdentityProvider {
    /// Unique, with case.
    pub name: String,
    /// Another one with another issuer or claim, and when it was removed and added again.
    pub id: Uuid,
    /// Tokens of a disabled one are refused, and what they gave is over.
    pub enabled: bool,
    /// Where its discovery document is.
    pub config_url: String,
    /// What its tokens say as `iss`.
    pub issuer: String,
    /// The `iss` of its access tokens; empty unless that differs.
    pub access_token_issuer: String,
    /// What its tokens must be for: client ids, at least one.
    pub audiences: Vec<String>,
    /// The claim that names policies; empty when there are role policies.
    pub policy_claim: String,
    /// Patterns of the policies that the claim may name; see [`Self::allows_policy`].
    pub allowed_policies: Vec<String>,
    /// Names of the policies that every token gives; empty when a claim names them.
    pub role_policies: Vec<String>,
    /// Patterns of the subjects whose tokens are taken; see [`Self::allows_subject`].
    pub subjects: Vec<String>,
    /// If there are any, the claim names groups, and only these pairs grant policies.
    pub group_policies: Vec<GroupPolicy>,
    /// Its public keys as a JSON Web Key Set; empty if they are fetched.
    pub jwks: String,
    /// Whether `/NAME` in the claim, as Keycloak writes a top-level group, names the policy `NAME`.
    pub group_paths: bool,
    pub description: String,
    pub created: TimestampMs,
    pub updated: TimestampMs,
    pub revision: u64,
}

impl IdentityProvider {
    /// Whether the claim may name a policy. Groups are in it too, and anybody may be able to make one that
    /// is called like a policy.
    pub fn allows_policy(&self, name: &str) -> bool {
        fits_any(&self.allowed_policies, name)
            || self.group_policies.iter().any(|pair| pair.policy == name)
    }

    /// What it can grant, as the audit log compares it: policies, patterns of policies, and `GROUP=POLICY`.
    pub fn grants(&self) -> Vec<String> {
        let named = self.role_policies.iter().chain(&self.allowed_policies);
        let mapped = self.group_policies.iter();
        let mapped = mapped.map(|pair| format!("{}={}", pair.group, pair.policy));
        named.cloned().chain(mapped).collect()
    }

    /// Who can sign its tokens, as the audit log compares it: the issuer, and a digest of its stored keys.
    pub fn signer(&self) -> String {
        if self.jwks.is_empty() {
            return self.issuer.clone();
        }
        let digest = blake3::hash(self.jwks.as_bytes()).to_hex();
        format!("{} (keys {})", self.issuer, &digest[..16])
    }

    /// Whether tokens about a subject are taken. Some providers sign for everybody, so no pattern lets in
    /// all only where the claim has to name policies besides.
    pub fn allows_subject(&self, subject: &str) -> bool {
        let is_open = self.subjects.is_empty() && self.role_policies.is_empty();
        is_open || fits_any(&self.subjects, subject)
    }
}

pub(super) fn fits_any(patterns: &[String], text: &str) -> bool {
    patterns.iter().any(|pattern| fits(pattern, text))
}

/// Whether a text is what a pattern says, with anything for each `*`. Case counts.
fn fits(pattern: &str, text: &str) -> bool {
    let mut pieces = pattern.split('*');
    let Some(mut rest) = text.strip_prefix(pieces.next().unwrap_or_default()) else {
        return false;
    };
    let Some(last) = pieces.next_back() else {
        return rest.is_empty();
    };
    // The first place for each piece leaves the most for those after it.
    for piece in pieces {
        let Some((_, after)) = rest.split_once(piece) else {
            return false;
        };
        rest = after;
    }
    rest.ends_with(last)
}

impl TryFrom<IdentityProviderRow> for IdentityProvider {
    type Error = RowShapeError;

    fn try_from(row: IdentityProviderRow) -> Result<Self, RowShapeError> {
        Ok(Self {
            id: uuid("identity provider", &row.provider_id)?,
            name: row.name,
            enabled: row.enabled,
            config_url: row.config_url,
            issuer: row.issuer,
            access_token_issuer: row.access_token_issuer,
            audiences: row.audiences,
            policy_claim: row.policy_claim,
            allowed_policies: row.allowed_policies,
            role_policies: row.role_policies,
            subjects: row.subjects,
            group_policies: row.group_policies,
            jwks: row.jwks,
            group_paths: row.group_paths,
            description: row.description,
            created: TimestampMs(row.created_ms),
            updated: TimestampMs(row.updated_ms),
            revision: row.revision,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn patterns() {
        for (pattern, text, expected) in [
            ("readonly", "readonly", true),
            ("readonly", "readonly2", false),
            ("readonly", "Readonly", false),
            ("*", "", true),
            ("*", "anything/at:all", true),
            ("lake-*", "lake-", true),
            ("lake-*", "my-lake-1", false),
            ("*:main", "repo:acme/lake:main", true),
            ("*:main", "repo:acme/lake:main2", false),
            ("repo:acme/*", "repo:acme/lake:main", true),
            ("repo:acme/*", "repo:acme2/lake:main", false),
            ("repo:*/lake:*:main", "repo:acme/lake:heads:main", true),
            ("repo:*/lake:*:main", "repo:acme/lake:main", false),
            ("a*a", "a", false),
            ("a*a", "aa", true),
            ("a*b*b", "ab", false),
            ("a**b", "aéb", true),
            // No other sign stands for anything.
            ("a?", "ab", false),
            ("", "a", false),
        ] {
            assert_eq!(fits(pattern, text), expected, "{pattern} {text}");
        }
    }
}
