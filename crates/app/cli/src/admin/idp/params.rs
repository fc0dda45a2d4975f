//! What operators say of an identity provider, as `KEY=VALUE`.

use crate::ClientError;
use lakeport_admin_api::{IdentityProvider, IdentityProviderSpec};

/// The parameters that can be set for a provider.
const KEYS: [&str; 9] = [
    "config_url",
    "client_id",
    "claim_name",
    "allowed_policies",
    "group_policy",
    "role_policy",
    "jwks_file",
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
        group_policies: now.group_policies,
        jwks: now.jwks,
        description: now.description,
        enabled,
    };
    let mut seen = Vec::new();
    for param in params {
        let (key, value) = param.split_once('=').unwrap_or((param.as_str(), ""));
        let is_known = KEYS.contains(&key) && param.contains('=');
        if !is_known || (seen.contains(&key) && key != "group_policy") {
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
                wanted.group_policies.clear();
            }
            "allowed_policies" => {
                wanted.allowed_policies = words(value);
                wanted.group_policies.clear();
            }
            "group_policy" => set_group(&mut wanted, value)?,
            "jwks_file" if value.is_empty() => wanted.jwks.clear(),
            "jwks_file" => wanted.jwks = read_keys(value)?,
            "subjects" => wanted.subjects = words(value),
            _ => wanted.description = value.to_owned(),
        }
    }
    if seen.contains(&"group_policy") && seen.contains(&"allowed_policies") {
        return Err(ClientError::usage(
            "group_policy and allowed_policies are mutually exclusive",
            "use group_policy if the claim names groups, or allowed_policies if it names policies",
        ));
    }
    for of_claim in ["claim_name", "allowed_policies", "group_policy"] {
        if seen.contains(&of_claim) && seen.contains(&"role_policy") {
            return Err(ClientError::usage(
                format!("{of_claim} and role_policy are mutually exclusive"),
                "use claim_name for policies named in the token, or role_policy for fixed ones",
            ));
        }
    }
    Ok(wanted)
}

/// `GROUP=POLICY,…`. A directory's group may have `=` in its name, so the last one counts. Without policies, removes the group.
fn set_group(wanted: &mut IdentityProviderSpec, text: &str) -> Result<(), ClientError> {
    let Some((group, policies)) = text.rsplit_once('=') else {
        return Err(ClientError::usage(
            format!("group_policy '{text}' names no policy"),
            "write group_policy=GROUP=POLICY, or group_policy=GROUP= to remove the group",
        ));
    };
    match words(policies) {
        none if none.is_empty() => wanted.group_policies.remove(group),
        policies => wanted.group_policies.insert(group.to_owned(), policies),
    };
    wanted.allowed_policies.clear();
    wanted.role_policies.clear();
    Ok(())
}

fn read_keys(path: &str) -> Result<String, ClientError> {
    let why = match std::fs::read_to_string(path) {
        Ok(text) if !text.is_empty() => return Ok(text),
        Ok(_) => "it is empty".to_owned(),
        Err(error) => error.to_string(),
    };
    Err(ClientError::usage(
        format!("jwks_file '{path}' can't be read: {why}"),
        "save the document at the provider's jwks_uri, and pass its path",
    ))
}

/// A list with commas.
fn words(text: &str) -> Vec<String> {
    let words = text.split(',').map(str::trim);
    words.filter(|word| !word.is_empty()).map(str::to_owned).collect()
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
    fn groups_are_set_and_removed_one_by_one() {
        let params = ["group_policy=CN=Data Team,DC=x=a,b", "group_policy=/ops=c"];
        let made = given(&params, &json!({"allowedPolicies": ["*"]})).unwrap();
        let expected = json!({"CN=Data Team,DC=x": ["a", "b"], "/ops": ["c"]});
        assert_eq!(made["groupPolicies"], expected);
        assert_eq!(made["allowedPolicies"], json!([]));
        let fewer = given(&["group_policy=CN=Data Team,DC=x="], &made).unwrap();
        assert_eq!(fewer["groupPolicies"], json!({"/ops": ["c"]}));
    }

    #[test]
    fn invalid_parameters_are_reported() {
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
