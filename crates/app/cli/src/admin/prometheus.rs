//! `lakeport admin prometheus generate`: a scrape configuration with a credential that can read only metrics.

use crate::api::{Api, Basis};
use crate::expiry::parse_expiry;
use crate::store::{authority, parse_url};
use crate::target::{check_word, parse_alias};
use crate::{ClientError, Context, alias_of};
use clap::{Args, Subcommand};
use lakeport_admin_api::{self as api, AccessKeySpec, NodeState, PolicyDocument, UserSpec};
use serde_json::{Value, json};

/// Monitor the store with Prometheus
#[derive(Args)]
#[command(before_help = "Examples:\n  lakeport admin prometheus generate here > prometheus.yml")]
pub(crate) struct PrometheusArgs {
    #[command(subcommand)]
    verb: Verb,
}

#[derive(Subcommand)]
enum Verb {
    /// Print a scrape configuration for all nodes, with a new token that can read only metrics
    #[command(
        before_help = "Examples:
  lakeport admin prometheus generate here > prometheus.yml
  lakeport admin prometheus generate here --basic-auth --expires 365d",
        after_help = "The token is an access key of the user, who is created with a policy of the same name. Revoke it with \
                      `lakeport admin key delete`. Run the command again after adding a node."
    )]
    Generate {
        /// Alias of the store
        alias: String,
        /// Use basic authentication instead of a bearer token
        #[arg(long)]
        basic_auth: bool,
        /// Lifetime (90d, 24h), last day in UTC (2030-06-30) or RFC 3339 time (default: unlimited)
        #[arg(long, value_name = "DURATION|DATE", value_parser = parse_expiry)]
        expires: Option<String>,
        /// The user that Prometheus acts as
        #[arg(long, default_value = "prometheus-metrics")]
        user: String,
    },
}

pub(super) async fn run(args: PrometheusArgs, context: &Context) -> Result<(), ClientError> {
    let Verb::Generate { alias, basic_auth, expires, user } = args.verb;
    check_word("user", &user)?;
    let api = context.api(&alias)?;
    let alias = alias_of(&parse_alias(&alias)?)?;
    let mut nodes = api.get(&api::LIST_NODES, []).await?.nodes;
    nodes.retain(|node| node.state != NodeState::Removed && !node.lost);
    let urls = match &nodes[..] {
        // A single node does not know its own name.
        [_] | [] => vec![parse_url(&alias.url)?],
        nodes => nodes.iter().map(|node| parse_url(&node.api_address)).collect::<Result<_, _>>()?,
    };
    let mut ensured = ensure_user(&api, &user).await;
    // The server plans only the first step, because the others need its result.
    if let Err(ClientError::Planned(plan)) = &mut ensured {
        plan.widens.push(format!("a new user '{user}' can read metrics with a new access key"));
    }
    ensured?;
    let spec = AccessKeySpec {
        access_key: None,
        secret_key: None,
        policy: None,
        description: "Prometheus".to_owned(),
        expires,
    };
    let key = api.call(&api::CREATE_ACCESS_KEY, [&user], &spec).await?;

    let mut job = json!({
        "job_name": "lakeport",
        "metrics_path": "/_lakeport/metrics",
        "scheme": urls[0].scheme(),
        "scrape_interval": "15s",
        "static_configs": [{ "targets": urls.iter().map(authority).collect::<Vec<_>>() }],
    });
    if basic_auth {
        job["basic_auth"] = json!({ "username": key.access_key, "password": key.secret_key })
    } else {
        job["authorization"] =
            json!({ "credentials": format!("{}:{}", key.access_key, key.secret_key) })
    }
    let ca_file = context.trust.ca_file.as_ref().or(alias.ca_file.as_ref());
    if let Some(file) = ca_file.filter(|_| urls[0].scheme() == "https") {
        job["tls_config"] = json!({ "ca_file": std::path::absolute(file).ok() });
    }
    context.out.note(&format!(
        "Created access key {} of user '{user}'. Its secret is only in this output.",
        key.access_key
    ));
    let object = json!({ "accessKey": key.access_key, "user": user, "scrapeConfig": job });
    let yaml = serde_norway::to_string(&json!({ "scrape_configs": [job] }));
    let yaml = yaml
        .map_err(|error| ClientError::local("the configuration", std::io::Error::other(error)))?;
    context.out.verbatim("PrometheusConfig", &object, || yaml.trim_end().to_owned())
}

/// Creates the user and the policy, or checks that the existing ones allow nothing else.
async fn ensure_user(api: &Api, name: &str) -> Result<(), ClientError> {
    let statement =
        json!([{ "Effect": "Allow", "Action": ["admin:Prometheus"], "Resource": ["*"] }]);
    let is_absent = |error: &ClientError| error.code().starts_with("NoSuch");
    let taken = |what: &str| {
        let message =
            format!("the {what} '{name}' exists, and is not one that can read only metrics");
        Err(ClientError::usage(message, "choose another name with --user"))
    };
    let has_user = match api.get(&api::GET_USER, [name]).await {
        Ok(user) if user.policies != [name] || !user.enabled => return taken("user"),
        Err(error) if !is_absent(&error) => return Err(error),
        found => found.is_ok(),
    };
    match api.get(&api::GET_POLICY, [name]).await {
        Ok(policy) if policy.document.get("Statement") != Some::<&Value>(&statement) => {
            return taken("policy");
        }
        Ok(_) => {}
        Err(error) if !is_absent(&error) => return Err(error),
        Err(_) => {
            let document =
                PolicyDocument { version: Some("2012-10-17".to_owned()), id: None, statement };
            api.call_if(&api::PUT_POLICY, [name], &document, Basis::Absent).await?;
        }
    }
    if !has_user {
        let spec = UserSpec {
            policies: vec![name.to_owned()],
            description: "Reads metrics".to_owned(),
            enabled: true,
        };
        api.call_if(&api::PUT_USER, [name], &spec, Basis::Absent).await?;
    }
    Ok(())
}
