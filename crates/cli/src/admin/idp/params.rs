//! What operators say of an identity provider, as `KEY=VALUE`.

use crate::ClientError;
use lakeport_admin_api::{IdentityProvider, IdentityProviderSpec};

/// What can be said of a provider.
const KEYS: [&str; 7] = [
    "config_url",
    "client_id",
    "claim_name",
    "allowed_policies",
    "role_policy",
    "subjects",
    "comment",
];

/// The whole provider as it shall be, out of what it is and what is to change.
pub(super) fn wanted(
    params: &[String],
    now: Option<&IdentityProvider>,
) -> Result<IdentityProviderSpec, ClientError> {
    let enabled = now.is_none_or(|now| now.enabled);
    let now = now.cloned().unwrap_or_default();
    let mut wanted = IdentityProviderSpec {
        config_url: now.config_url,
        client_ids: now.client_ids,
        policy_claim: now.policy_claim,
        allowed_policies: now.allowed_policies,
        role_policies: now.role_policies,
        subjects: now.subjects,
        description: now.description,
        enabled,
    };
    let mut seen = Vec::new();
    for param in params {
        let (key, value) = param.split_once('=').unwrap_or((param.as_str(), ""));
        let is_known = KEYS.contains(&key) && param.contains('=');
        if !is_known || seen.contains(&key) {
            let message = format!("'{param}' is unknown, has no value, or is repeated");
            let remedy = format!("write KEY=VALUE with one of {}", KEYS.join(", "));
            return Err(ClientError::usage(message, remedy));
        }
        seen.push(key);
        match key {
            "config_url" => wanted.config_url = value.to_owned(),
            "client_id" => wanted.client_ids = words(value),
            // Policies come from the one or the other.
            "claim_name" => {
                wanted.policy_claim = value.to_owned();
                wanted.role_policies.clear();
            }
            "role_policy" => {
                wanted.role_policies = words(value);
                wanted.policy_claim.clear();
                wanted.allowed_policies.clear();
            }
            "allowed_policies" => wanted.allowed_policies = words(value),
            "subjects" => wanted.subjects = words(value),
            _ => wanted.description = value.to_owned(),
        }
    }
    for of_claim in ["claim_name", "allowed_policies"] {
        if seen.contains(&of_claim) && seen.contains(&"role_policy") {
            return Err(ClientError::usage(
                format!("{of_claim} and role_policy are mutually exclusive"),
                "use claim_name for policies named in the token, or role_policy for fixed ones",
            ));
        }
    }
    Ok(wanted)
}

/// A list with commas.
fn words(text: &str) -> Vec<String> {
    let words = text.split(',').map(str::trim);
    words
        .filter(|word| !word.is_empty())
        .map(str::to_owned)
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::{Value, json};

    fn given(params: &[&str], now: &Value) -> Result<Value, ClientError> {
        let params: Vec<String> = params.iter().map(|p| (*p).to_owned()).collect();
        let mut provider = json!(IdentityProvider::default());
        let fields = now.as_object().unwrap();
        provider.as_object_mut().unwrap().extend(fields.clone());
        let provider: IdentityProvider = serde_json::from_value(provider).unwrap();
        wanted(&params, (!fields.is_empty()).then_some(&provider)).map(|spec| json!(spec))
    }

    #[test]
    fn only_what_is_given_changes() {
        let params = [
            "config_url=https://id.example.net/a?b=c",
            "client_id=lakeport, spark",
            "claim_name=groups",
            "allowed_policies=readonly,lake-*",
        ];
        let made = given(&params, &json!({})).unwrap();
        let expected = json!({
            "configUrl": "https://id.example.net/a?b=c",
            "clientIds": ["lakeport", "spark"],
            "policyClaim": "groups",
            "allowedPolicies": ["readonly", "lake-*"],
            "rolePolicies": [],
            "subjects": [],
            "description": "",
            "enabled": true,
        });
        assert_eq!(made, expected);
        assert_eq!(given(&[], &made).unwrap(), made);
        let params = ["role_policy=readonly", "subjects=repo:acme/*", "comment=x"];
        let role = given(&params, &made).unwrap();
        assert_eq!(role["rolePolicies"], json!(["readonly"]));
        assert_eq!(role["subjects"], json!(["repo:acme/*"]));
        assert_eq!(role["policyClaim"], "");
        assert_eq!(role["allowedPolicies"], json!([]));
        assert_eq!(role["clientIds"], made["clientIds"]);
        let back = given(&["claim_name=policy"], &role).unwrap();
        assert_eq!(back["rolePolicies"], json!([]));
        assert_eq!(back["subjects"], role["subjects"]);
    }

    #[test]
    fn what_is_not_understood_is_said() {
        for bad in [
            &["config_url"][..],
            &["client_secret=x"],
            &["comment=a", "comment=b"],
            &["claim_name=policy", "role_policy=readonly"],
            &["role_policy=readonly", "allowed_policies=*"],
        ] {
            assert!(given(bad, &json!({})).is_err(), "{bad:?}");
        }
    }
}
