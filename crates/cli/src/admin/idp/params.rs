//! What operators say of an identity provider, as `KEY=VALUE`.

use crate::ClientError;
use crate::admin::{items, text};
use serde_json::{Value, json};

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
pub(super) fn wanted(params: &[String], now: &Value) -> Result<Value, ClientError> {
    let mut wanted = json!({
        "configUrl": text(now, "configUrl"),
        "clientIds": items(now, "clientIds"),
        "policyClaim": text(now, "policyClaim"),
        "allowedPolicies": items(now, "allowedPolicies"),
        "rolePolicies": items(now, "rolePolicies"),
        "subjects": items(now, "subjects"),
        "description": text(now, "description"),
        "enabled": now["enabled"].as_bool().unwrap_or(true),
    });
    let mut seen = Vec::new();
    for param in params {
        let (key, value) = param.split_once('=').unwrap_or((param.as_str(), ""));
        let is_known = KEYS.contains(&key) && param.contains('=');
        if !is_known || seen.contains(&key) {
            let message = format!("'{param}' is not understood, or is there twice");
            let remedy = format!("write KEY=VALUE with one of {}", KEYS.join(", "));
            return Err(ClientError::usage(message, remedy));
        }
        seen.push(key);
        match key {
            "config_url" => wanted["configUrl"] = json!(value),
            "client_id" => wanted["clientIds"] = words(value),
            // Policies come from the one or the other.
            "claim_name" => {
                wanted["policyClaim"] = json!(value);
                wanted["rolePolicies"] = json!([]);
            }
            "role_policy" => {
                wanted["rolePolicies"] = words(value);
                wanted["policyClaim"] = json!("");
                wanted["allowedPolicies"] = json!([]);
            }
            "allowed_policies" => wanted["allowedPolicies"] = words(value),
            "subjects" => wanted["subjects"] = words(value),
            _ => wanted["description"] = json!(value),
        }
    }
    for of_claim in ["claim_name", "allowed_policies"] {
        if seen.contains(&of_claim) && seen.contains(&"role_policy") {
            return Err(ClientError::usage(
                format!("{of_claim} and role_policy exclude each other"),
                "policies are named by the token, or are the same for all",
            ));
        }
    }
    Ok(wanted)
}

/// A list with commas.
fn words(text: &str) -> Value {
    let words = text.split(',').map(str::trim);
    words.filter(|word| !word.is_empty()).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn given(params: &[&str], now: &Value) -> Result<Value, ClientError> {
        let params: Vec<String> = params.iter().map(|p| (*p).to_owned()).collect();
        wanted(&params, now)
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
