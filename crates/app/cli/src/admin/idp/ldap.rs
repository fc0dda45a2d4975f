//! `lakeport admin idp ldap`: the directory whose users sign in with their passwords.

use crate::admin::{list_text, read_secret, yes_no};
use crate::api::{Api, Basis};
use crate::target::AliasArg;
use crate::{ClientError, Context};
use clap::{ArgGroup, Args, Subcommand};
use lakeport_admin_api::{self as api, LdapDirectory, LdapSpec};
use serde_json::json;
use std::collections::BTreeMap;

/// LDAP and Active Directory
#[derive(Args)]
#[command(
    before_help = "Examples:\n  lakeport admin idp ldap add here server_addr=ldap.example.net lookup_bind_dn=cn=lake,dc=example lookup_bind_password_file=password.txt user_dn_search_base_dn=dc=example \"user_dn_search_filter=(uid=%s)\"\n  lakeport admin idp ldap policy attach here readonly --group cn=analysts,dc=example"
)]
pub(super) struct LdapArgs {
    #[command(subcommand)]
    verb: Verb,
}

#[derive(Subcommand)]
enum Verb {
    #[command(before_help = "Examples:\n  lakeport admin idp ldap info here")]
    /// Show the configuration, without its password
    Info(AliasArg),
    #[command(
        before_help = "Examples:\n  lakeport admin idp ldap add here server_addr=ldap.example.net lookup_bind_dn=cn=lake,dc=example lookup_bind_password_file=password.txt user_dn_search_base_dn=dc=example \"user_dn_search_filter=(uid=%s)\""
    )]
    /// Add the directory, after testing the parameters against it
    Add(ChangeArgs),
    #[command(
        before_help = "Examples:\n  lakeport admin idp ldap update here group_search_base_dn=dc=example \"group_search_filter=(member=%d)\""
    )]
    /// Change the given parameters and keep the others
    Update(ChangeArgs),
    #[command(before_help = "Examples:\n  lakeport admin idp ldap enable here")]
    /// Enable the directory
    Enable(AliasArg),
    #[command(before_help = "Examples:\n  lakeport admin idp ldap disable here")]
    /// Disable the directory: end its users' sessions and refuse their access keys
    Disable(AliasArg),
    #[command(before_help = "Examples:\n  lakeport admin idp ldap remove here")]
    /// Remove the configuration. Attached policies and access keys stay, and grant nothing
    Remove(AliasArg),
    #[command(before_help = "Examples:\n  lakeport admin idp ldap lookup here/anna")]
    /// Show a user's DN, groups and policies, by searching the directory
    Lookup {
        /// Alias of the store
        alias: String,
        /// User name or DN
        user: String,
    },
    #[command(
        before_help = "Examples:\n  lakeport admin idp ldap policy attach here readonly --group cn=analysts,dc=example"
    )]
    /// Attach and detach policies; `admin user list` and `admin group list` show them
    Policy {
        #[command(subcommand)]
        verb: PolicyVerb,
    },
}

#[derive(Subcommand)]
enum PolicyVerb {
    #[command(
        before_help = "Examples:\n  lakeport admin idp ldap policy attach here readonly --group cn=analysts,dc=example"
    )]
    /// Attach policies to a user or group of the directory
    Attach(PolicyArgs),
    #[command(
        before_help = "Examples:\n  lakeport admin idp ldap policy detach here readwrite --user anna"
    )]
    /// Detach policies from a user or group of the directory
    Detach(PolicyArgs),
}

#[derive(Args)]
struct ChangeArgs {
    /// Alias of the store
    #[arg(value_name = "ALIAS")]
    store: String,
    /// server_addr: HOST:PORT, or several with commas. lookup_bind_dn, with lookup_bind_password or
    /// lookup_bind_password_file: the account that searches. user_dn_search_base_dn and user_dn_search_filter (%s is the
    /// user name). group_search_base_dn and group_search_filter (%d is the user's DN). tls_ca_file: certificate authorities
    /// to trust. server_starttls, server_insecure, tls_skip_verify: on or off (default). comment: free text
    #[arg(required = true, value_name = "KEY=VALUE")]
    params: Vec<String>,
}

#[derive(Args)]
#[command(group = ArgGroup::new("holder").required(true))]
struct PolicyArgs {
    /// Alias of the store
    alias: String,
    /// Policy names
    #[arg(required = true, value_name = "POLICY")]
    policies: Vec<String>,
    /// User name or DN
    #[arg(long, group = "holder")]
    user: Option<String>,
    /// DN of a group
    #[arg(long, group = "holder", value_name = "DN")]
    group: Option<String>,
}

pub(super) async fn run(args: LdapArgs, context: &Context) -> Result<(), ClientError> {
    let switch =
        |store: String, value: &str| ChangeArgs { store, params: vec![format!("enable={value}")] };
    match args.verb {
        Verb::Info(AliasArg { alias }) => {
            let directory = context.api(&alias)?.get(&api::GET_LDAP, []).await?;
            context.out.result("LdapDirectory", &directory, || directory_text(&directory))
        }
        Verb::Add(args) => add(&args, context).await,
        Verb::Update(args) => update(&args, "updated", context).await,
        Verb::Enable(AliasArg { alias }) => update(&switch(alias, "on"), "enabled", context).await,
        Verb::Disable(AliasArg { alias }) => {
            update(&switch(alias, "off"), "disabled", context).await
        }
        Verb::Remove(AliasArg { alias }) => {
            context.api(&alias)?.call(&api::DELETE_LDAP, [], &()).await?;
            context.out.done("LdapDirectoryDeleted", &json!({}), "LDAP directory removed.")
        }
        Verb::Lookup { alias, user } => {
            let user =
                context.api_for(&alias, "user", &user)?.get(&api::GET_LDAP_USER, [&user]).await?;
            context.out.result("LdapUser", &user, || user_text(&user))
        }
        Verb::Policy { verb } => change_policies(verb, context).await,
    }
}

/// Errors quote no argument, because it may be a password.
fn parameters(params: &[String]) -> Result<BTreeMap<String, String>, ClientError> {
    let mut all = BTreeMap::new();
    for (index, param) in params.iter().enumerate() {
        let wrong = |what: &str| {
            ClientError::usage(
                format!("parameter {} {what}", index + 1),
                "write each once as KEY=VALUE, in quotes if it has spaces",
            )
        };
        let (key, value) = param.split_once('=').ok_or_else(|| wrong("has no value"))?;
        let (key, value) = match key.strip_suffix("_file") {
            Some(key @ (LdapSpec::PASSWORD | "tls_ca")) => {
                (key, read_secret(Some(value).filter(|path| !path.is_empty()))?.unwrap_or_default())
            }
            _ => (key, value.to_owned()),
        };
        if all.insert(key.to_owned(), value).is_some() {
            return Err(wrong("is repeated"));
        }
    }
    Ok(all)
}

async fn add(args: &ChangeArgs, context: &Context) -> Result<(), ClientError> {
    let api = context.api(&args.store)?;
    let parameters = parameters(&args.params)?;
    put(&api, &LdapSpec { parameters }, Basis::Absent, "added", context).await
}

async fn update(args: &ChangeArgs, done: &str, context: &Context) -> Result<(), ClientError> {
    let api = context.api(&args.store)?;
    let changed = parameters(&args.params)?;
    let LdapDirectory { mut parameters, revision, .. } = api.get(&api::GET_LDAP, []).await?;
    parameters.extend(changed);
    put(&api, &LdapSpec { parameters }, Basis::of(revision), done, context).await
}

async fn put(
    api: &Api,
    spec: &LdapSpec,
    basis: Basis,
    done: &str,
    context: &Context,
) -> Result<(), ClientError> {
    let directory = api.call_if(&api::PUT_LDAP, [], spec, basis).await?;
    for warning in &directory.warnings {
        context.out.warning(warning);
    }
    context.out.done("LdapDirectory", &directory, &format!("LDAP directory {done}."))
}

async fn change_policies(verb: PolicyVerb, context: &Context) -> Result<(), ClientError> {
    let (attach, detach, args) = match verb {
        PolicyVerb::Attach(args) => (args.policies.clone(), Vec::new(), args),
        PolicyVerb::Detach(args) => (Vec::new(), args.policies.clone(), args),
    };
    let user = args.user.unwrap_or_default();
    let group = args.group.unwrap_or_default();
    let change = api::LdapPolicyChange { user, group, attach, detach };
    let held = context.api(&args.alias)?.call(&api::CHANGE_LDAP_POLICIES, [], &change).await?;
    let text = if held.policies.is_empty() {
        format!("'{}' has no policy.", held.name)
    } else {
        format!("Policies of '{}': {}", held.name, list_text(&held.policies))
    };
    context.out.done("LdapPolicies", &held, &text)
}

fn directory_text(directory: &LdapDirectory) -> String {
    let lines = directory.parameters.iter().map(|(key, value)| format!("{key}={value}"));
    lines.collect::<Vec<_>>().join("\n")
}

fn user_text(user: &api::LdapUser) -> String {
    let mut lines = vec![
        format!("DN: {}", user.dn),
        format!("Enabled in the directory: {}", yes_no(user.enabled)),
        format!("Policies: {}", list_text(&user.policies)),
    ];
    lines.extend(user.groups.iter().map(|group| format!("Group: {group}")));
    lines.join("\n")
}
