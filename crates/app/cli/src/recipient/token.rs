//! `lakeport recipient token`: the credentials of a recipient.

// Doc comments here are help text.
#![allow(clippy::doc_markdown)]

use super::limits::LimitArgs;
use super::{Named, text};
use crate::api::Api;
use crate::expiry::parse_expiry;
use crate::local_time::local;
use crate::profile_file::{OutputArg, ProfileFile};
use crate::target::check_word;
use crate::{ClientError, Context};
use clap::{Args, Subcommand};
use lakeport_admin_api::{
    self as api, Federation, Limits, RecipientToken, RecipientTokenRequest, TokenChange,
    TokenRotation, TokenType, TokenView,
};
use lakeport_diagnostics::Advice;
use serde_json::json;

/// The note for a new token without a lifetime.
pub(crate) const NEVER_EXPIRES: &str =
    "this token never expires; pass --expires 90d to limit its lifetime";

#[derive(Args)]
#[command(before_help = "Examples:
  lakeport recipient token create here/acme --expires 90d --activation-link
  lakeport recipient token rotate here/acme --overlap 7d
  lakeport recipient token list here/acme")]
pub(super) struct TokenArgs {
    #[command(subcommand)]
    verb: Verb,
}

#[derive(Subcommand)]
enum Verb {
    /// Create a token, and print its profile or a one-time link to it
    #[command(before_help = "Examples:
  lakeport recipient token create here/acme --expires 90d --output acme.share
  lakeport recipient token create here/acme --expires 90d --activation-link
  lakeport recipient token create here/acme --type oauth --expires 2030-06-30
  lakeport recipient token create here/acme --type oidc --issuer https://login.acme.example --audience lakeport --subject etl-job")]
    Create(Box<CreateArgs>),
    /// List a recipient's tokens with their last use, without secrets
    #[command(
        visible_alias = "ls",
        before_help = "Examples:\n  lakeport recipient token list here/acme"
    )]
    List(Named),
    /// Show a token, without its secret
    #[command(
        before_help = "Examples:\n  lakeport recipient token info here/acme 238fe2ac-2ed6-4c2d-b7f3-6119049d08ba"
    )]
    Info(NamedToken),
    /// Replace a bearer token or client secret; the old one stays valid during an overlap
    #[command(before_help = "Examples:
  lakeport recipient token rotate here/acme --overlap 7d --activation-link
  lakeport recipient token rotate here/acme 238fe2ac-2ed6-4c2d-b7f3-6119049d08ba --overlap 0")]
    Rotate(RotateArgs),
    /// Change the description or limits of a token
    #[command(before_help = "Examples:
  lakeport recipient token update here/acme 238fe2ac-2ed6-4c2d-b7f3-6119049d08ba --max-concurrency 8")]
    Update {
        #[command(flatten)]
        token: NamedToken,
        #[command(flatten)]
        change: ChangeArgs,
    },
    /// Revoke a token, with its URLs and access tokens
    #[command(
        visible_alias = "rm",
        before_help = "Examples:\n  lakeport recipient token remove here/acme 238fe2ac-2ed6-4c2d-b7f3-6119049d08ba"
    )]
    Remove(NamedToken),
}

#[derive(Args)]
struct CreateArgs {
    #[command(flatten)]
    named: Named,
    /// A bearer token, OAuth2 client credentials, or federation with the recipient's OIDC provider (default: bearer,
    /// or oidc with --issuer)
    #[arg(long = "type", value_name = "TYPE", value_parser = ["bearer", "oauth", "oidc"])]
    token_type: Option<String>,
    /// Lifetime (90d, 24h), last day in UTC (2030-06-30) or RFC 3339 time (default: never expires)
    #[arg(long, value_name = "DURATION|DATE", value_parser = parse_expiry)]
    expires: Option<String>,
    /// Free-text description
    #[arg(long, value_name = "TEXT")]
    description: Option<String>,
    #[command(flatten)]
    link: LinkArgs,
    /// OIDC: URL of the recipient's identity provider, as in the iss claim
    #[arg(long, value_name = "URL", requires_all = ["audience", "subject"], required_if_eq("token_type", "oidc"))]
    issuer: Option<String>,
    /// OIDC: accepted value of the aud claim; may be repeated
    #[arg(long, value_name = "TEXT", requires = "issuer")]
    audience: Vec<String>,
    /// OIDC: accepted value of the subject claim, where * matches any text; may be repeated
    #[arg(long, value_name = "PATTERN", requires = "issuer")]
    subject: Vec<String>,
    /// OIDC: the claim that --subject is compared with, such as azp, oid or groups (default: sub)
    #[arg(long, value_name = "CLAIM", requires = "issuer")]
    subject_claim: Option<String>,
    #[command(flatten)]
    limits: LimitArgs,
}

#[derive(Args)]
struct LinkArgs {
    #[command(flatten)]
    output: OutputArg,
    /// Print a link from which the recipient downloads the profile once, instead of the profile
    #[arg(long, conflicts_with = "output")]
    activation_link: bool,
    /// Lifetime or last day of the link, at most 30d (default: 72h)
    #[arg(long, value_name = "DURATION|DATE", value_parser = parse_expiry, requires = "activation_link")]
    link_expires: Option<String>,
}

#[derive(Args)]
struct RotateArgs {
    #[command(flatten)]
    named: Named,
    /// The token to replace (default: the recipient's only current one)
    token_id: Option<String>,
    /// How long the old token stays valid once the new profile is fetched, such as 7d; 0 ends it now (default: 24h)
    #[arg(long, value_name = "DURATION")]
    overlap: Option<String>,
    /// Lifetime or last day of the new token (default: that of the old one)
    #[arg(long, value_name = "DURATION|DATE", value_parser = parse_expiry)]
    expires: Option<String>,
    #[command(flatten)]
    link: LinkArgs,
}

#[derive(Args)]
struct NamedToken {
    #[command(flatten)]
    named: Named,
    /// Token ID as printed by `create` and `list` (not the secret)
    token_id: String,
}

/// What can be changed of any token.
#[derive(Args)]
pub(crate) struct ChangeArgs {
    /// Free-text description
    #[arg(long, value_name = "TEXT")]
    description: Option<String>,
    #[command(flatten)]
    limits: LimitArgs,
}

pub(super) async fn run(args: TokenArgs, context: &Context) -> Result<(), ClientError> {
    match args.verb {
        Verb::Create(args) => create(*args, context).await,
        Verb::List(named) => {
            let (api, name) = named.open(context)?;
            let tokens = api.get(&api::LIST_RECIPIENT_TOKENS, [name]).await?.tokens;
            context.out.list("Token", &tokens, &text::TOKEN_HEADINGS, text::token_row)?;
            warn_of_expiry(&tokens, context);
            Ok(())
        }
        Verb::Info(token) => info(&token.checked(context).await?, &token.token_id, context).await,
        Verb::Rotate(args) => {
            let (alias, name) = args.named.parts()?;
            args.token_id.as_deref().map(check_id).transpose()?;
            let file = args.link.output.open(context)?;
            let rotation = TokenRotation {
                token_id: args.token_id,
                overlap: args.overlap,
                expires: args.expires,
                activation_link: args.link.activation_link,
                link_expires: args.link.link_expires,
            };
            let issued = context.api(alias)?.call(&api::ROTATE_TOKEN, [name], &rotation).await?;
            print_issued(alias, &issued, file, context)
        }
        Verb::Update { token, change } => {
            let api = token.checked(context).await?;
            update(&api, &token.token_id, change, context).await
        }
        Verb::Remove(token) => {
            remove(&token.checked(context).await?, &token.token_id, context).await
        }
    }
}

impl NamedToken {
    /// The store, once the token is known to be the named recipient's. An alias alone names any token.
    async fn checked(&self, context: &Context) -> Result<Api, ClientError> {
        check_id(&self.token_id)?;
        if !self.named.target.trim_end_matches('/').contains('/') {
            return context.api(&self.named.target);
        }
        let (alias, name) = self.named.parts()?;
        let api = context.api(alias)?;
        let token = api.get(&api::GET_TOKEN, [&self.token_id]).await?;
        if token.recipient.is_some_and(|own| own.to_lowercase() == name.to_lowercase()) {
            return Ok(api);
        }
        Err(ClientError::usage(
            format!("token '{}' does not belong to recipient '{name}'", self.token_id),
            format!(
                "`lakeport recipient token list {alias}/{}` lists its tokens",
                lakeport_diagnostics::shell_word(name)
            ),
        ))
    }
}

pub(crate) async fn info(api: &Api, id: &str, context: &Context) -> Result<(), ClientError> {
    check_id(id)?;
    let token = api.get(&api::GET_TOKEN, [id]).await?;
    context.out.item("Token", &token, &text::TOKEN_HEADINGS, &text::token_row(&token))
}

async fn create(args: CreateArgs, context: &Context) -> Result<(), ClientError> {
    let (alias, name) = args.named.parts()?;
    let file = args.link.output.open(context)?;
    let implied = args.issuer.is_some().then_some(TokenType::Oidc);
    let request = RecipientTokenRequest {
        token_type: args.token_type.map(TokenType::from).or(implied),
        description: args.description.unwrap_or_default(),
        expires: args.expires,
        activation_link: args.link.activation_link,
        link_expires: args.link.link_expires,
        federation: args.issuer.map(|issuer| Federation {
            issuer,
            audiences: args.audience,
            subject_claim: args.subject_claim,
            subjects: args.subject,
        }),
        limits: args.limits.over(Limits::default()),
    };
    let api = context.api(alias)?;
    let issued = api.call(&api::CREATE_RECIPIENT_TOKEN, [name], &request).await?;
    print_issued(alias, &issued, file, context)
}

/// Changes any token.
pub(crate) async fn update(
    api: &Api,
    id: &str,
    args: ChangeArgs,
    context: &Context,
) -> Result<(), ClientError> {
    check_id(id)?;
    let mut change = TokenChange { description: args.description, ..TokenChange::default() };
    if args.limits.is_given() {
        let current = api.get(&api::GET_TOKEN, [id]).await?;
        change.limits = Some(args.limits.over(current.limits));
        change.based_on = api.based_on(current.revision);
    }
    if change == TokenChange::default() {
        let remedy = "pass --description or one of the --max-… flags";
        return Err(ClientError::usage("nothing to change", remedy));
    }
    let token = api.call(&api::UPDATE_TOKEN, [id], &change).await?;
    context.out.done("Token", &token, &format!("Token '{id}' updated."))
}

pub(crate) async fn remove(api: &Api, id: &str, context: &Context) -> Result<(), ClientError> {
    api.call(&api::DELETE_TOKEN, [id], &()).await?;
    let object = json!({ "tokenId": id });
    let text = format!("Token '{id}' removed.");
    context.out.done("TokenRemoved", &object, &text)
}

pub(crate) fn warn_of_expiry(tokens: &[TokenView], context: &Context) {
    for token in tokens.iter().filter(|token| token.expires_soon) {
        let end = token.expires_at.as_deref().map(local).unwrap_or_default();
        context
            .out
            .warn(Advice::CredentialExpires, format!("token {} expires at {end}", token.token_id));
    }
}

/// A secret must not get into a request's path, which is logged.
fn check_id(id: &str) -> Result<(), ClientError> {
    if id.starts_with("dapi") || id.starts_with("lp") {
        return Err(ClientError::usage(
            "that is the token's secret, not its ID",
            "`lakeport recipient token list ALIAS/RECIPIENT` lists the IDs",
        ));
    }
    check_word("token", id)
}

fn print_issued(
    alias: &str,
    issued: &RecipientToken,
    file: Option<ProfileFile>,
    context: &Context,
) -> Result<(), ClientError> {
    context.out.widens(&issued.widens);
    if issued.expires_at.is_none() && issued.token_type != TokenType::Oidc {
        context.out.note(NEVER_EXPIRES);
    }
    if let Some(endpoint) = &issued.guessed_endpoint {
        context.out.note(&format!(
            "the endpoint is {endpoint} (from your alias). If the recipient needs another address, set it and create a \
             new token: lakeport recipient update {alias}/{} --endpoint https://HOST",
            lakeport_diagnostics::shell_word(&issued.recipient)
        ));
    }
    if let Some(file) = file {
        return file.save(&issued.token_id, issued, context.out);
    }
    context.out.result("Token", issued, || text::issued(issued))
}
