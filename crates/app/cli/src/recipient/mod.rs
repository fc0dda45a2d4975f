//! `lakeport recipient`: who may read which shares.

pub(crate) mod limits;
mod text;
pub(crate) mod token;

use crate::Task;
use crate::api::Api;
use crate::target::{AliasArg, check_word, grouped, parse_pair};
use crate::{ClientError, Context};
use clap::{Args, Subcommand};
use lakeport_admin_api::{
    self as api, Limits, RecipientChange, RecipientSpec, RecipientView, ShareNames,
};
use limits::LimitArgs;
use serde_json::json;

/// Manage recipients: their shares, tokens, address ranges and limits
#[derive(Args)]
#[command(before_help = "Examples:
  lakeport recipient create here/acme --share sales --allow-address 203.0.113.0/24
  lakeport recipient token create here/acme --expires 90d --activation-link
  lakeport recipient token create here/acme --type oauth
  lakeport recipient grant here/acme marketing
  lakeport recipient suspend here/acme")]
pub struct RecipientArgs {
    #[command(subcommand)]
    verb: Verb,
}

#[derive(Subcommand)]
enum Verb {
    /// Create a recipient
    #[command(before_help = "Examples:
  lakeport recipient create here/acme --share sales --share marketing
  lakeport recipient create here/acme --share sales --property region=emea --property region=apac
  lakeport recipient create here/acme --allow-address 203.0.113.0/24 --endpoint https://acme.share.example.com")]
    Create(CreateArgs),
    /// List recipients, and warn about tokens that expire soon
    #[command(visible_alias = "ls", before_help = "Examples:\n  lakeport recipient list here")]
    List(AliasArg),
    /// Show a recipient with its shares and tokens
    #[command(before_help = "Examples:\n  lakeport recipient info here/acme")]
    Info(Named),
    /// Change the description, address ranges, endpoint or limits of a recipient
    #[command(before_help = "Examples:
  lakeport recipient update here/acme --allow-address 203.0.113.0/24 --allow-address 2001:db8::/32
  lakeport recipient update here/acme --allow-any-address
  lakeport recipient update here/acme --max-requests-per-second 50 --max-bytes-per-second 100MB")]
    Update(UpdateArgs),
    /// Remove a recipient with its tokens and their URLs
    #[command(
        visible_alias = "rm",
        before_help = "Examples:\n  lakeport recipient remove here/acme"
    )]
    Remove(Named),
    /// Let a recipient read shares
    #[command(
        before_help = "Examples:\n  lakeport recipient grant here/acme sales marketing --dry-run\n  lakeport recipient grant here/acme sales marketing"
    )]
    Grant(SharesArgs),
    /// Stop a recipient from reading shares, also by URLs that it already has
    #[command(before_help = "Examples:\n  lakeport recipient revoke here/acme marketing")]
    Revoke(SharesArgs),
    /// Refuse all requests of a recipient, and keep its shares and tokens
    #[command(before_help = "Examples:\n  lakeport recipient suspend here/acme")]
    Suspend(Named),
    /// End a suspension
    #[command(before_help = "Examples:\n  lakeport recipient resume here/acme")]
    Resume(Named),
    /// Manage a recipient's bearer tokens, OAuth2 client secrets and OIDC federation
    Token(token::TokenArgs),
}

#[derive(Args)]
struct Named {
    /// Alias of the store and name of the recipient
    #[arg(value_name = "ALIAS/RECIPIENT")]
    target: String,
}

#[derive(Args)]
struct SettingArgs {
    /// Free-text description
    #[arg(long, value_name = "TEXT")]
    description: Option<String>,
    /// Value of current_recipient('NAME') in filters; repeat a name to give it a list (other properties stay)
    #[allow(clippy::doc_markdown)] // help text
    #[arg(long, value_name = "NAME=VALUE", value_parser = parse_pair)]
    property: Vec<(String, String)>,
    /// IP address or CIDR range that the recipient may connect from; repeat it to give the whole list (default: any)
    #[arg(long, value_name = "CIDR", value_delimiter = ',')]
    allow_address: Vec<String>,
    /// URL of the store in this recipient's profiles and file URLs; `default` selects delta_sharing.endpoint
    #[allow(clippy::doc_markdown)] // help text
    #[arg(long, value_name = "URL")]
    endpoint: Option<String>,
    #[command(flatten)]
    limits: LimitArgs,
}

#[derive(Args)]
struct CreateArgs {
    #[command(flatten)]
    named: Named,
    /// Share that the recipient may read; may be repeated
    #[arg(long, value_name = "SHARE")]
    share: Vec<String>,
    #[command(flatten)]
    settings: SettingArgs,
}

#[derive(Args)]
struct UpdateArgs {
    #[command(flatten)]
    named: Named,
    /// Remove a property (repeatable)
    #[arg(long, value_name = "NAME")]
    remove_property: Vec<String>,
    /// Remove the address ranges
    #[arg(long, conflicts_with = "allow_address")]
    allow_any_address: bool,
    #[command(flatten)]
    settings: SettingArgs,
}

#[derive(Args)]
struct SharesArgs {
    #[command(flatten)]
    named: Named,
    /// Names of the shares
    #[arg(required = true, value_name = "SHARE")]
    shares: Vec<String>,
}

impl Named {
    /// The alias and the recipient's name.
    fn parts(&self) -> Result<(&str, &str), ClientError> {
        let parts = self.target.trim_end_matches('/').split_once('/');
        let (alias, name) = parts
            .ok_or_else(|| ClientError::usage("missing recipient name", "write ALIAS/RECIPIENT"))?;
        check_word("alias", alias)?;
        check_word("recipient", name)?;
        Ok((alias, name))
    }

    /// The store and the recipient's name.
    fn open(&self, context: &Context) -> Result<(Api, &str), ClientError> {
        let (alias, name) = self.parts()?;
        Ok((context.api(alias)?, name))
    }
}

impl SettingArgs {
    /// As the API takes it: empty for the store's.
    fn endpoint(&self) -> Option<String> {
        self.endpoint.as_deref().map(|text| match text {
            "default" => String::new(),
            url => url.to_owned(),
        })
    }
}

pub fn run(args: RecipientArgs, context: &Context) -> Task<'_> {
    Box::pin(async move {
        match args.verb {
            Verb::Create(args) => create(args, context).await,
            Verb::List(AliasArg { alias }) => {
                let api = context.api(&alias)?;
                let recipients = api.get(&api::LIST_RECIPIENTS, []).await?.recipients;
                context.out.list("Recipient", &recipients, &text::HEADINGS, text::row)?;
                for recipient in &recipients {
                    warn(recipient, context);
                }
                Ok(())
            }
            Verb::Info(named) => {
                let (api, name) = named.open(context)?;
                let recipient = api.get(&api::GET_RECIPIENT, [name]).await?;
                context.out.result("Recipient", &recipient, || text::info(&recipient))?;
                warn(&recipient, context);
                Ok(())
            }
            Verb::Update(args) => update(args, context).await,
            Verb::Remove(named) => {
                let (api, name) = named.open(context)?;
                api.call(&api::DELETE_RECIPIENT, [name], &()).await?;
                let text = format!("Recipient '{name}' removed.");
                context.out.done("RecipientRemoved", &json!({ "name": name }), &text)
            }
            Verb::Grant(args) => change_shares(args, true, context).await,
            Verb::Revoke(args) => change_shares(args, false, context).await,
            Verb::Suspend(named) => set_suspended(&named, true, context).await,
            Verb::Resume(named) => set_suspended(&named, false, context).await,
            Verb::Token(args) => token::run(args, context).await,
        }
    })
}

async fn create(args: CreateArgs, context: &Context) -> Result<(), ClientError> {
    let (alias, name) = args.named.parts()?;
    let spec = RecipientSpec {
        name: name.to_owned(),
        endpoint: args.settings.endpoint(),
        description: args.settings.description.unwrap_or_default(),
        shares: args.share,
        properties: grouped(args.settings.property),
        allowed_addresses: args.settings.allow_address,
        suspended: None,
        limits: args.settings.limits.over(Limits::default()),
    };
    let created = context.api(alias)?.call(&api::CREATE_RECIPIENT, [], &spec).await?;
    done(&created, "created", context)?;
    context.out.note(&format!(
        "it has no token yet: lakeport recipient token create {alias}/{} --expires 90d --activation-link", lakeport_diagnostics::shell_word(name)
    ));
    Ok(())
}

async fn update(args: UpdateArgs, context: &Context) -> Result<(), ClientError> {
    let (api, name) = args.named.open(context)?;
    let settings = args.settings;
    let sets_addresses = args.allow_any_address || !settings.allow_address.is_empty();
    let removed = args.remove_property.into_iter().map(|name| (name, Vec::new()));
    let mut change = RecipientChange {
        endpoint: settings.endpoint(),
        description: settings.description,
        properties: removed.chain(grouped(settings.property)).collect(),
        allowed_addresses: sets_addresses.then_some(settings.allow_address),
        ..RecipientChange::default()
    };
    if settings.limits.is_given() {
        let current = api.get(&api::GET_RECIPIENT, [name]).await?;
        change.limits = Some(settings.limits.over(current.limits));
        change.based_on = api.based_on(current.revision);
    }
    if change == RecipientChange::default() {
        let remedy = "`lakeport recipient update --help` lists the flags";
        return Err(ClientError::usage("nothing to change", remedy));
    }
    let updated = api.call(&api::UPDATE_RECIPIENT, [name], &change).await?;
    if change.endpoint.is_some() {
        context.out.note(
            "new file URLs use the new endpoint; existing profiles keep the old one until you rotate their tokens",
        );
    }
    done(&updated, "updated", context)
}

async fn change_shares(
    args: SharesArgs,
    is_grant: bool,
    context: &Context,
) -> Result<(), ClientError> {
    let (alias, name) = args.named.parts()?;
    let (route, verb) = if is_grant {
        (&api::GRANT_SHARES, "may now read")
    } else {
        (&api::REVOKE_SHARES, "may no longer read")
    };
    // ALIAS/SHARE, as other commands take it.
    let prefix = format!("{alias}/");
    let shares = args.shares.iter();
    let shares = shares.map(|share| share.strip_prefix(&prefix).unwrap_or(share).to_owned());
    let names = ShareNames { shares: shares.collect() };
    let changed = context.api(alias)?.call(route, [name], &names).await?;
    done(&changed, &format!("{verb} {}", names.shares.join(", ")), context)
}

async fn set_suspended(
    named: &Named,
    suspended: bool,
    context: &Context,
) -> Result<(), ClientError> {
    let (api, name) = named.open(context)?;
    let change = RecipientChange { suspended: Some(suspended), ..RecipientChange::default() };
    let changed = api.call(&api::UPDATE_RECIPIENT, [name], &change).await?;
    done(&changed, if suspended { "suspended" } else { "resumed" }, context)
}

fn done(recipient: &RecipientView, what: &str, context: &Context) -> Result<(), ClientError> {
    let text = format!("Recipient '{}' {what}.", recipient.name);
    context.out.done("Recipient", recipient, &text)?;
    context.out.widens(&recipient.widens);
    warn(recipient, context);
    Ok(())
}

fn warn(recipient: &RecipientView, context: &Context) {
    for warning in &recipient.warnings {
        context.out.warning(&warning.about(format!("recipient '{}'", recipient.name)));
    }
}
