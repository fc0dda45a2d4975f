//! `lakeport admin idp`: identity providers, whose tokens give temporary credentials.

mod ldap;
mod params;

use self::params::wanted;
use super::{deleted, list_text, yes_no};
use crate::api::{Api, Basis};
use crate::target::AliasArg;
use crate::{ClientError, Context};
use clap::{Args, Subcommand};
use lakeport_admin_api::{self as api, IdentityProvider, IdentityProviderSpec};

/// Identity providers: who they know gets temporary credentials
#[derive(Args)]
#[command(before_help = "Examples:
  lakeport admin idp openid add here/sso config_url=https://id.example.net/realms/lake client_id=lakeport allowed_policies=readonly,analysts
  lakeport admin idp openid list here")]
pub(crate) struct IdpArgs {
    #[command(subcommand)]
    kind: Kind,
}

#[derive(Subcommand)]
enum Kind {
    /// Manage OpenID Connect providers, such as Keycloak, Entra ID, Okta or Kubernetes
    Openid(OpenidArgs),
    /// Manage sign-in with LDAP or Active Directory
    Ldap(ldap::LdapArgs),
}

/// OpenID Connect providers
#[derive(Args)]
#[command(before_help = "Examples:
  lakeport admin idp openid add here/sso config_url=https://id.example.net/realms/lake client_id=lakeport allowed_policies=readonly,analysts
  lakeport admin idp openid add here/ci config_url=https://token.example.net client_id=lake role_policy=readwrite \"subjects=repo:acme/*\"
  lakeport admin idp openid update here/sso claim_name=groups \"allowed_policies=lake-*\"
  lakeport admin idp openid disable here/sso")]
struct OpenidArgs {
    #[command(subcommand)]
    verb: Verb,
}

#[derive(Subcommand)]
enum Verb {
    #[command(before_help = "Examples:\n  lakeport admin idp openid list here")]
    /// List providers
    #[command(visible_alias = "ls")]
    List(AliasArg),
    #[command(before_help = "Examples:\n  lakeport admin idp openid get here/sso")]
    /// Show a provider
    #[command(visible_aliases = ["info", "describe"])]
    Get(NameArgs),
    #[command(
        before_help = "Examples:\n  lakeport admin idp openid add here/sso config_url=https://id.example.net/realms/lake client_id=lakeport claim_name=policy allowed_policies=readonly,analysts"
    )]
    /// Add a provider: fetch its discovery document and accept its tokens
    #[command(visible_alias = "create")]
    Add(ChangeArgs),
    #[command(
        before_help = "Examples:\n  lakeport admin idp openid update here/sso client_id=lakeport,spark"
    )]
    /// Change the given fields and keep the others
    Update(ChangeArgs),
    #[command(before_help = "Examples:\n  lakeport admin idp openid enable here/sso")]
    /// Enable a provider
    Enable(NameArgs),
    #[command(before_help = "Examples:\n  lakeport admin idp openid disable here/sso")]
    /// Disable a provider: reject its tokens and the credentials issued for them
    Disable(NameArgs),
    #[command(before_help = "Examples:\n  lakeport admin idp openid delete here/sso")]
    /// Delete a provider and revoke the credentials issued for its tokens
    #[command(visible_aliases = ["rm", "remove"])]
    Delete(NameArgs),
}

#[derive(Args)]
struct NameArgs {
    /// Alias of the store
    alias: String,
    /// Provider name
    name: String,
}

#[derive(Args)]
struct ChangeArgs {
    /// Alias of the store
    alias: String,
    /// Provider name
    name: String,
    /// config_url: URL of the issuer or of its discovery document. client_id: accepted audiences. claim_name: claim that names policies (default:
    /// policy), with allowed_policies: policies it may name, or with group_policy=GROUP=POLICIES (repeatable): what a
    /// value of it grants. Or role_policy: policies granted to every token, with subjects: accepted `sub` values.
    /// jwks_file: the provider's public keys, instead of fetching them. comment: free text. Lists are comma-separated; allowed_policies and
    /// subjects accept * as a wildcard
    #[arg(required = true, value_name = "KEY=VALUE")]
    params: Vec<String>,
}

pub(super) async fn run(args: IdpArgs, context: &Context) -> Result<(), ClientError> {
    let verb = match args.kind {
        Kind::Openid(OpenidArgs { verb }) => verb,
        Kind::Ldap(args) => return Box::pin(ldap::run(args, context)).await,
    };
    match verb {
        Verb::List(AliasArg { alias }) => list(&context.api(&alias)?, context).await,
        Verb::Get(args) => {
            let api = open(&args.alias, &args.name, context)?;
            let provider = get(&api, &args.name).await?;
            context.out.result("IdentityProvider", &provider, || provider_text(&provider))
        }
        Verb::Add(args) => {
            let api = open(&args.alias, &args.name, context)?;
            let wanted = wanted(&args.params, None)?;
            for (key, is_missing) in [
                ("config_url", wanted.config_url.is_empty()),
                ("client_id", wanted.client_ids.is_empty()),
            ] {
                if is_missing {
                    let message = format!("{key}= is missing");
                    return Err(ClientError::usage(message, "--help lists the parameters"));
                }
            }
            let basis = Basis::Absent;
            put(&api, &args.name, &wanted, basis, "added", context).await
        }
        Verb::Update(args) => {
            let api = open(&args.alias, &args.name, context)?;
            let now = get(&api, &args.name).await?;
            let wanted = wanted(&args.params, Some(&now))?;
            let basis = Basis::of(now.revision);
            put(&api, &args.name, &wanted, basis, "updated", context).await
        }
        Verb::Enable(args) => switch(&args, true, context).await,
        Verb::Disable(args) => switch(&args, false, context).await,
        Verb::Delete(args) => {
            let api = open(&args.alias, &args.name, context)?;
            api.call(&api::DELETE_IDENTITY_PROVIDER, [&args.name], &()).await?;
            let noun = "Identity provider";
            deleted("IdentityProviderDeleted", noun, &args.name, context)
        }
    }
}

fn open(alias: &str, name: &str, context: &Context) -> Result<Api, ClientError> {
    context.api_for(alias, "identity provider", name)
}

async fn list(api: &Api, context: &Context) -> Result<(), ClientError> {
    let list = api.get(&api::LIST_IDENTITY_PROVIDERS, []).await?;
    let providers = list.identity_providers;
    let headings = ["PROVIDER", "ENABLED", "ISSUER", "CLIENT IDS", "POLICIES"];
    context.out.list("IdentityProvider", &providers, &headings, |provider| {
        vec![
            provider.name.clone(),
            yes_no(provider.enabled),
            provider.issuer.clone(),
            list_text(&provider.client_ids),
            policies_text(provider),
        ]
    })
}

async fn get(api: &Api, name: &str) -> Result<IdentityProvider, ClientError> {
    api.get(&api::GET_IDENTITY_PROVIDER, [name]).await
}

async fn put(
    api: &Api,
    name: &str,
    wanted: &IdentityProviderSpec,
    basis: Basis,
    done: &str,
    context: &Context,
) -> Result<(), ClientError> {
    let provider = api.call_if(&api::PUT_IDENTITY_PROVIDER, [name], wanted, basis).await?;
    let done = format!("Identity provider '{name}' {done}. Role ARN: {}", provider.role_arn);
    context.out.done("IdentityProvider", &provider, &done)
}

async fn switch(args: &NameArgs, enabled: bool, context: &Context) -> Result<(), ClientError> {
    let api = open(&args.alias, &args.name, context)?;
    let now = get(&api, &args.name).await?;
    let mut wanted = wanted(&[], Some(&now))?;
    wanted.enabled = enabled;
    let done = if enabled { "enabled" } else { "disabled" };
    let basis = Basis::of(now.revision);
    put(&api, &args.name, &wanted, basis, done, context).await
}

fn policies_text(provider: &IdentityProvider) -> String {
    match provider.policy_claim.as_str() {
        "" => list_text(&provider.role_policies),
        claim if !provider.group_policies.is_empty() => {
            let groups = provider.group_policies.iter();
            let groups = groups.map(|(group, policies)| format!("{group}={}", policies.join(",")));
            format!("{} (claim {claim})", groups.collect::<Vec<_>>().join("; "))
        }
        claim => format!("{} (claim {claim})", list_text(&provider.allowed_policies)),
    }
}

fn provider_text(provider: &IdentityProvider) -> String {
    let subjects = match provider.subjects.as_slice() {
        [] => "*".to_owned(),
        subjects => list_text(subjects),
    };
    [
        format!("Provider: {}", provider.name),
        format!("Enabled: {}", yes_no(provider.enabled)),
        format!("Issuer: {}", provider.issuer),
        if provider.jwks.is_empty() {
            format!("Configuration: {}", provider.config_url)
        } else {
            "Configuration: stored keys".to_owned()
        },
        format!("Client ids: {}", list_text(&provider.client_ids)),
        format!("Policies: {}", policies_text(provider)),
        format!("Subjects: {subjects}"),
        format!("Role: {}", provider.role_arn),
        format!("Comment: {}", provider.description),
        format!("Created: {}", provider.created_at),
        format!("Updated: {}", provider.updated_at),
    ]
    .join("\n")
}
