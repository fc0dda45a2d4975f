//! `lakeport admin lb-config`: the configuration of a balancer for the store as it is.
//!
//! The texts stand beside this file as what they are, with their reasons; only what depends on the
//! nodes is filled in here. Tests run both balancers with them.

mod front;
mod passthrough;
mod render;
#[cfg(test)]
mod tests;

use self::front::{Front, Prefix};
use self::render::{haproxy, nginx};
use crate::api::Api;
use crate::store::parse_url;
use crate::target::parse_alias;
use crate::{ClientError, Context, alias_of};
use clap::{Args, ValueEnum};
use lakeport_admin_api::{self as api, NodeState};
use lakeport_diagnostics::{Advice, Warning};
use lakeport_settings::{SHARING_ENDPOINT, parse};
use reqwest::Url;
use serde_json::json;
use std::collections::BTreeSet;
use std::net::IpAddr;
use std::path::{Path, PathBuf};

/// Prints the configuration of a balancer for the store as it is
#[derive(Args)]
#[command(before_help = "Examples:
  lakeport admin lb-config haproxy here > haproxy.cfg
  lakeport admin lb-config haproxy here --public > haproxy.cfg
  lakeport admin lb-config haproxy here --public --certificate /etc/haproxy/share.pem > haproxy.cfg
  lakeport admin lb-config nginx here --address :8080 > lakeport.conf")]
pub(crate) struct LbConfigArgs {
    /// Load balancer type
    #[arg(value_enum)]
    balancer: Balancer,
    /// Alias of the store
    alias: String,
    /// Publish only the nodes' public listeners (server option --public-address), for partners. HAProxy passes
    /// TLS through to them, unless --certificate or --behind-proxy is given. Without it, S3, STS, the catalog and the admin API are
    /// published too
    #[arg(long)]
    public: bool,
    /// Listen address of the load balancer: `:80` for IPv4, `[::]:80` for IPv4 and IPv6. With TLS, port 80 stands for 443
    #[arg(long, default_value = ":80", value_name = "HOST:PORT")]
    address: String,
    /// PEM file with certificate and key on the load balancer; enables TLS on --address, or on port 443 if that has port 80
    #[arg(long, value_name = "FILE")]
    certificate: Option<PathBuf>,
    /// With --certificate, also serve plain HTTP on this address
    #[arg(long, value_name = "HOST:PORT", requires = "certificate", conflicts_with = "public")]
    http_address: Option<String>,
    /// Path that is removed from the start of requests, or / for none (default: that of delta_sharing.endpoint)
    #[arg(long, value_name = "PATH", value_parser = parse_prefix)]
    path_prefix: Option<String>,
    /// With --public, keep the X-Forwarded-For of a proxy in front, which must be in the nodes' --trusted-proxies too.
    /// Without --certificate, only requests that it marks with X-Forwarded-Proto: https are served
    #[arg(long, requires = "public")]
    behind_proxy: bool,
    /// Host name in the TLS certificates of all nodes (default: each node's listed name; for nginx, the first
    /// node's)
    #[arg(long, value_name = "NAME")]
    tls_name: Option<String>,
}

#[derive(Clone, Copy, ValueEnum)]
enum Balancer {
    Haproxy,
    Nginx,
}

/// A node as clients reach it.
#[derive(Debug, PartialEq, Eq)]
struct Node {
    id: u64,
    host: String,
    port: u16,
    /// It speaks TLS, and its certificate has this name.
    tls_name: Option<String>,
}

pub(super) async fn run(args: LbConfigArgs, context: &Context) -> Result<(), ClientError> {
    check_address(&args.address)?;
    args.tls_name.as_deref().map_or(Ok(()), check_name)?;
    args.http_address.as_deref().map_or(Ok(()), check_address)?;
    let api = context.api(&args.alias)?;
    let mut nodes = if args.public {
        let all = api.get(&api::GET_INFO, []).await?.nodes.unwrap_or_default();
        public_listeners(all, |warning| context.out.warning(&warning))?
    } else {
        context.out.warn(
            Advice::BalancerSetUp,
            "this balancer leads to S3, STS, the catalog and the admin API. For one that serves only recipients, pass \
             --public",
        );
        super::node::list(&api).await?
    };
    nodes.retain(stays);
    let located = nodes.iter().map(Node::locate).collect::<Result<Vec<_>, _>>()?;
    if let Some(node) = located.iter().find(|node| node.is_loopback()) {
        context.out.note(&format!(
            "node {} has the loopback address {}: the load balancer must run on the same machine",
            node.id, node.host
        ));
    }
    let endpoint = match sharing_endpoint(&api).await {
        Ok(endpoint) => endpoint,
        Err(_) if args.path_prefix.is_some() => None,
        Err(error) => {
            return Err(ClientError::usage(
                format!("delta_sharing.endpoint can't be read, so its path is unknown: {error}"),
                "pass the path as --path-prefix, or --path-prefix / if it has none",
            ));
        }
    };
    let endpoint = endpoint.as_ref();
    let config = if passes_tls_through(&args, &nodes, endpoint) {
        passthrough::configure(&args.address, &nodes, endpoint, context).await?
    } else {
        http_balancer(&args, &nodes, endpoint, context)?
    };
    let object = json!({ "config": config });
    context.out.verbatim("BalancerConfig", &object, || config)
}

/// Whether the nodes end TLS, and nothing needs a balancer that reads requests.
fn passes_tls_through(args: &LbConfigArgs, nodes: &[api::Node], endpoint: Option<&Url>) -> bool {
    matches!(args.balancer, Balancer::Haproxy)
        && args.public
        && args.certificate.is_none()
        && !args.behind_proxy
        && prefix(args, endpoint).is_none()
        && endpoint.is_none_or(|endpoint| passthrough::gets_tls_of(endpoint, &args.address))
        && nodes.iter().all(|node| node.api_address.starts_with("https://"))
}

/// The configuration of a balancer that reads requests.
fn http_balancer(
    args: &LbConfigArgs,
    nodes: &[api::Node],
    endpoint: Option<&Url>,
    context: &Context,
) -> Result<String, ClientError> {
    let nodes = nodes.iter().map(|node| Node::read(node, args.tls_name.as_deref()));
    let nodes = nodes.collect::<Result<Vec<_>, _>>()?;
    let ca_file = context.trust.ca_file.clone().or(alias_of(&parse_alias(&args.alias)?)?.ca_file);
    let ca_file = ca_file.filter(|_| nodes.iter().any(|node| node.tls_name.is_some()));
    let mut front = Front {
        certificate: args.certificate.as_deref().map(file_name).transpose()?,
        authorities: ca_file.as_deref().map(file_name).transpose()?,
        is_public: args.public,
        is_outermost: args.public && !args.behind_proxy,
        is_behind_tls_proxy: args.behind_proxy && args.certificate.is_none(),
        prefix: prefix(args, endpoint),
        ..Front::default()
    };
    if let Some(warning) = front.listen(&args.address, args.http_address.as_deref(), endpoint) {
        context.out.warning(&warning);
    }
    front.check_tls()?;
    if let Some(both) = front.plain.iter().find(|address| front.secure.contains(address)) {
        return Err(ClientError::usage(
            format!("{both} can't serve both HTTP and HTTPS"),
            "choose another --http-address",
        ));
    }
    if let Some(file) = &front.authorities {
        context.out.note(&format!("the load balancer needs the nodes' CA certificate at {file}"));
    }
    Ok(match args.balancer {
        Balancer::Haproxy => haproxy(&front, &nodes),
        Balancer::Nginx => nginx(&front, &nodes),
    })
}

/// The endpoint of recipients that is in effect.
async fn sharing_endpoint(api: &Api) -> Result<Option<Url>, ClientError> {
    let settings = api.get(&api::LIST_SETTINGS, []).await?.settings;
    let setting = settings.iter().find(|setting| setting.key == SHARING_ENDPOINT.name());
    Ok(setting.and_then(|setting| {
        let variable = setting.overridden_by.as_ref().and_then(|text| text.split_once('='));
        let text = variable.map(|(_, value)| value).or(setting.value.as_deref())?;
        parse::public_url(text).ok()?.parse().ok()
    }))
}

fn prefix(args: &LbConfigArgs, endpoint: Option<&Url>) -> Option<Prefix> {
    let prefix = match &args.path_prefix {
        Some(path) => Prefix { path: path.clone(), host: None },
        None => {
            let host = Some(endpoint?.authority()).filter(|host| !args.public && is_host(host));
            Prefix { path: parse_prefix(endpoint?.path()).ok()?, host: host.map(str::to_owned) }
        }
    };
    Some(prefix).filter(|prefix| !prefix.path.is_empty())
}

fn parse_prefix(text: &str) -> Result<String, &'static str> {
    let path = Some(text.trim_end_matches('/')).filter(|path| parse::is_path_prefix(path));
    path.map(str::to_owned)
        .ok_or("expected a path such as /lake, with only letters, digits and -._~")
}

/// The nodes that have a public listener, with its endpoint as their address.
fn public_listeners(
    mut nodes: Vec<api::Node>,
    warn: impl Fn(Warning),
) -> Result<Vec<api::Node>, ClientError> {
    nodes.retain(stays);
    let bound = BTreeSet::from_iter(nodes.iter().filter_map(|node| node.public_listener.clone()));
    if bound.is_empty() {
        let remedy =
            "start every node with --public-address :9443, or with LAKEPORT_PUBLIC_ADDRESS=:9443";
        return Err(ClientError::usage("no node has a public listener", remedy));
    }
    // A node that can't be asked is assumed to have the wildcard address that all others have.
    let is_wildcard = |url: &&String| url.contains("//[::]") || url.contains("//0.0.0.0");
    let common = bound.first().filter(|_| bound.len() == 1).filter(is_wildcard);
    let listeners = nodes.into_iter().filter_map(|node| {
        let bound = node.public_listener.as_ref().or(common.filter(|_| node.version.is_none()));
        let endpoint = bound.and_then(|bound| parse::listener_endpoint(bound, &node.api_address));
        if endpoint.is_none() {
            let text = format!(
                "node {} is left out, because it is down or has no --public-address",
                node.id
            );
            warn(Warning::new(Advice::PartialResult, text));
        }
        Some(api::Node { api_address: endpoint?, ..node })
    });
    Ok(listeners.collect())
}

fn is_host(text: &str) -> bool {
    text.chars().all(|c| c.is_ascii_alphanumeric() || ".-:[]".contains(c))
}

/// Whether a node will go on serving. The process of one that leaves ends as soon as it holds nothing, so no client
/// should be sent there any more. A witness is far from the data.
fn stays(node: &api::Node) -> bool {
    node.state != NodeState::Removed && node.leaving_since.is_none() && !node.witness
}

/// The address goes into the configuration as it is.
fn check_address(address: &str) -> Result<(), ClientError> {
    let parts = address.rsplit_once(':');
    let is_good = parts.is_some_and(|(host, port)| {
        is_host(host) && port.parse::<u16>().is_ok_and(|port| port != 0)
    });
    if is_good {
        return Ok(());
    }
    Err(ClientError::usage(
        format!("'{address}' is not a valid listen address"),
        "write HOST:PORT, :PORT for all IPv4 addresses of the machine, or [::]:PORT for all",
    ))
}

/// So does the name.
fn check_name(name: &str) -> Result<(), ClientError> {
    let is_name = |c: char| c.is_ascii_alphanumeric() || ".-".contains(c);
    if name.chars().all(is_name) && name.parse::<IpAddr>().is_err() && !name.is_empty() {
        return Ok(());
    }
    Err(ClientError::usage(
        format!("'{name}' is not a host name"),
        "use a name that is in every node's certificate, such as lake.example.net",
    ))
}

/// And the path of a file, which has to be whole.
fn file_name(path: &Path) -> Result<String, ClientError> {
    let is_plain = |c: char| c.is_alphanumeric() || "/._+@-".contains(c);
    let whole = std::path::absolute(path).ok();
    let whole = whole.and_then(|path| path.into_os_string().into_string().ok());
    let plain = whole.filter(|path| path.chars().all(is_plain));
    plain.ok_or_else(|| {
        ClientError::usage(
            format!("the path '{}' can't be used in the configuration", path.display()),
            "use a path with only letters, digits and . _ + @ -",
        )
    })
}

impl Node {
    /// The node without a name for its certificate.
    fn locate(node: &api::Node) -> Result<Self, ClientError> {
        let url = parse_url(&node.api_address)?;
        Ok(Self {
            id: node.id,
            host: url.host_str().unwrap_or_default().to_owned(),
            port: url.port_or_known_default().unwrap_or_default(),
            tls_name: None,
        })
    }

    /// `tls_name`: what the certificates of all nodes have in common.
    fn read(node: &api::Node, tls_name: Option<&str>) -> Result<Self, ClientError> {
        let url = parse_url(&node.api_address)?;
        let tls_name = match url.scheme() {
            "https" => Some(tls_name.or_else(|| url.domain()).ok_or_else(|| {
                ClientError::usage(
                    format!(
                        "a node has the address {url}, but load balancers verify only host names"
                    ),
                    "pass --tls-name with a name that is in every node's certificate",
                )
            })?),
            _ => None,
        };
        Ok(Self { tls_name: tls_name.map(str::to_owned), ..Self::locate(node)? })
    }

    fn address(&self) -> String {
        format!("{}:{}", self.host, self.port)
    }

    fn is_loopback(&self) -> bool {
        lakeport_http::is_loopback_authority(&self.host)
    }
}
