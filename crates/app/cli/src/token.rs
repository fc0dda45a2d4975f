//! `lakeport table share token`: tokens of a share, whose secret is shown once.

use crate::expiry::parse_expiry;
use crate::local_time::{local, local_or_never};
use crate::profile_file::OutputArg;
use crate::recipient::limits::LimitArgs;
use crate::recipient::token::{ChangeArgs, NEVER_EXPIRES, info, remove, update, warn_of_expiry};
use crate::target::{ShareArg, check_expires, parse_alias};
use crate::{ClientError, Context};
use clap::{Args, Subcommand};
use lakeport_admin_api::{self as api, Limits, TokenIssued, TokenRequest};

/// Tokens that let recipients read a share
#[derive(Args)]
#[command(before_help = "Examples:
  lakeport share token create here/sales --expires 90d --description \"for HR\"
  lakeport share token create here/sales --output profile.share
  lakeport share token list here/sales
  lakeport share token remove here/238fe2ac-2ed6-4c2d-b7f3-6119049d08ba")]
pub(crate) struct TokenArgs {
    #[command(subcommand)]
    verb: Verb,
}

#[derive(Subcommand)]
enum Verb {
    /// Create a token and print the recipient's profile, which is shown only once
    #[command(
        override_usage = "lakeport share token create ALIAS/SHARE [OPTIONS]",
        before_help = "Examples:
  lakeport share token create here/sales --expires 90d --description \"for HR\"
  lakeport share token create here/sales --output profile.share"
    )]
    Create(CreateArgs),
    /// List the tokens of a share, without their secrets
    #[command(
        visible_alias = "ls",
        override_usage = "lakeport share token list ALIAS/SHARE",
        before_help = "Examples:\n  lakeport share token list here/sales"
    )]
    List(ShareArg),
    /// Show a token, without its secret
    #[command(
        before_help = "Examples:\n  lakeport share token info here/238fe2ac-2ed6-4c2d-b7f3-6119049d08ba"
    )]
    Info {
        /// Alias of the store
        alias: String,
        /// Token ID as printed by `create` and `list` (not the secret)
        token_id: String,
    },
    /// Change the description or limits of a token
    #[command(
        before_help = "Examples:\n  lakeport share token update here/238fe2ac-2ed6-4c2d-b7f3-6119049d08ba --max-concurrency 8"
    )]
    Update {
        /// Alias of the store
        alias: String,
        /// Token ID as printed by `create` and `list` (not the secret)
        token_id: String,
        #[command(flatten)]
        change: ChangeArgs,
    },
    /// Revoke a token and its URLs immediately
    #[command(
        visible_alias = "rm",
        before_help = "Examples:\n  lakeport share token remove here/238fe2ac-2ed6-4c2d-b7f3-6119049d08ba"
    )]
    Remove {
        /// Alias of the store
        alias: String,
        /// Token ID as printed by `create` and `list` (not the secret)
        token_id: String,
    },
}

#[derive(Args)]
struct CreateArgs {
    #[command(flatten)]
    share: ShareArg,
    /// Lifetime (90d, 24h), last day in UTC (2030-06-30) or RFC 3339 time (default: never expires)
    #[arg(long, value_name = "DURATION|DATE", value_parser = parse_expiry)]
    expires: Option<String>,
    /// Free-text description
    #[arg(long, value_name = "TEXT")]
    description: Option<String>,
    #[command(flatten)]
    output: OutputArg,
    #[command(flatten)]
    limits: LimitArgs,
}

pub(crate) async fn run(args: TokenArgs, context: &Context) -> Result<(), ClientError> {
    match args.verb {
        Verb::Create(args) => create(args, context).await,
        Verb::List(share) => {
            let name = share.parse("table share token list ALIAS/SHARE")?;
            let api = context.api(&name.alias)?;
            let list = api.get(&api::LIST_TOKENS, [&name.share]).await?;
            let headings =
                ["TOKEN ID", "CREATED", "EXPIRES", "DESCRIPTION", "LAST USED", "RECIPIENT"];
            warn_of_expiry(&list.tokens, context);
            context.out.list("Token", &list.tokens, &headings, |token| {
                let expires = local_or_never(token.expires_at.as_deref());
                let mark = if token.expired { " (expired)" } else { "" };
                vec![
                    token.token_id.clone(),
                    local(&token.created_at),
                    format!("{expires}{mark}"),
                    token.description.clone(),
                    local_or_never(token.last_used_at.as_deref()),
                    token.recipient.clone().unwrap_or_default(),
                ]
            })
        }
        Verb::Info { alias, token_id } => info(&context.api(&alias)?, &token_id, context).await,
        Verb::Update { alias, token_id, change } => {
            let api = context.api(&alias)?;
            update(&api, &token_id, change, context).await
        }
        Verb::Remove { alias, token_id } => {
            let alias = parse_alias(&alias)?;
            if token_id.starts_with("dapi") {
                return Err(ClientError::usage(
                    "that is the token's secret, not its ID",
                    "`lakeport table share token list ALIAS/SHARE` lists the IDs",
                ));
            }
            remove(&context.api_for(&alias, "token", &token_id)?, &token_id, context).await
        }
    }
}

async fn create(args: CreateArgs, context: &Context) -> Result<(), ClientError> {
    let name = args.share.parse("table share token create ALIAS/SHARE")?;
    check_expires(args.expires.as_deref())?;
    let file = args.output.open(context)?;
    let request = TokenRequest {
        description: args.description.unwrap_or_default(),
        expires: args.expires,
        limits: args.limits.over(Limits::default()),
    };
    let api = context.api(&name.alias)?;
    let issued = api.call(&api::CREATE_TOKEN, [&name.share], &request).await?;
    context.out.widens(&issued.widens);
    if issued.expires_at.is_none() {
        context.out.note(NEVER_EXPIRES);
    }
    if let Some(endpoint) = &issued.guessed_endpoint {
        context.out.note(&endpoint_note(&name.alias, endpoint));
    }
    if let Some(file) = file {
        return file.save(&issued.token_id, &issued, context.out);
    }
    context.out.result("Token", &issued, || created_text(&name.share, &issued, local))
}

/// Where recipients are sent when no address is configured.
fn endpoint_note(alias: &str, endpoint: &str) -> String {
    format!(
        "the profile's endpoint is {endpoint} (from your alias). If recipients need another address, set it and \
         create a new token: lakeport admin config set {alias} delta_sharing.endpoint https://HOST"
    )
}

/// What `token create` prints. `local` puts a time into the zone of the reader.
fn created_text(share: &str, issued: &TokenIssued, local: impl Fn(&str) -> String) -> String {
    let expires = issued.expires_at.as_deref().map_or_else(|| "never".to_owned(), local);
    let mut lines = vec![
        format!("Token created successfully for share '{share}'."),
        format!("Token ID: {}", issued.token_id),
        format!("Token: {}", issued.token),
        format!("Expires: {expires}"),
    ];
    if !issued.description.is_empty() {
        lines.push(format!("Description: {}", issued.description));
    }
    lines.push("⚠️ Save this token securely. It won't be shown again.".to_owned());
    lines.push(serde_json::to_string_pretty(&issued.profile).unwrap_or_default());
    lines.join("\n")
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    const TOKEN: &str = "dapie84d6c52a111d5f5ec057c94f18b061ff1a941baeb2b3d42438816c744b52ceb";

    fn issued(expires: bool) -> TokenIssued {
        let mut profile = json!({
            "shareCredentialsVersion": 1,
            "endpoint": "http://minio:9000/delta-sharing",
            "bearerToken": TOKEN,
        });
        if expires {
            profile["expirationTime"] = json!("2026-02-13T16:22:05.0Z");
        }
        TokenIssued {
            token_id: "238fe2ac-2ed6-4c2d-b7f3-6119049d08ba".into(),
            token: TOKEN.into(),
            expires_at: expires.then(|| "2026-02-13T16:22:05Z".into()),
            description: if expires { "test token".into() } else { String::new() },
            profile: serde_json::from_value(profile).unwrap(),
            guessed_endpoint: None,
            widens: Vec::new(),
        }
    }

    #[test]
    fn created_as_in_the_guide() {
        let text = created_text("test", &issued(true), |at| {
            assert_eq!(at, "2026-02-13T16:22:05Z");
            "2026-02-13T10:22:05-06:00".to_owned()
        });
        insta::assert_snapshot!(text, @r#"
        Token created successfully for share 'test'.
        Token ID: 238fe2ac-2ed6-4c2d-b7f3-6119049d08ba
        Token: dapie84d6c52a111d5f5ec057c94f18b061ff1a941baeb2b3d42438816c744b52ceb
        Expires: 2026-02-13T10:22:05-06:00
        Description: test token
        ⚠️ Save this token securely. It won't be shown again.
        {
          "shareCredentialsVersion": 1,
          "endpoint": "http://minio:9000/delta-sharing",
          "bearerToken": "dapie84d6c52a111d5f5ec057c94f18b061ff1a941baeb2b3d42438816c744b52ceb",
          "expirationTime": "2026-02-13T16:22:05.0Z"
        }
        "#);
    }

    #[test]
    fn created_without_end() {
        let text = created_text("test", &issued(false), |_| unreachable!("it never expires"));
        insta::assert_snapshot!(text, @r#"
        Token created successfully for share 'test'.
        Token ID: 238fe2ac-2ed6-4c2d-b7f3-6119049d08ba
        Token: dapie84d6c52a111d5f5ec057c94f18b061ff1a941baeb2b3d42438816c744b52ceb
        Expires: never
        ⚠️ Save this token securely. It won't be shown again.
        {
          "shareCredentialsVersion": 1,
          "endpoint": "http://minio:9000/delta-sharing",
          "bearerToken": "dapie84d6c52a111d5f5ec057c94f18b061ff1a941baeb2b3d42438816c744b52ceb"
        }
        "#);
    }

    #[test]
    fn fields_of_later_profiles_are_kept() {
        let mut profile = json!(issued(true).profile);
        profile["addedLater"] = json!("x");
        let parsed: api::Profile = serde_json::from_value(profile.clone()).unwrap();
        assert_eq!(json!(parsed), profile);
    }
}
