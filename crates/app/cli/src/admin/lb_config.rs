//! `lakeport admin lb-config`: the configuration of a balancer for the store as it is.
//!
//! The texts stand beside this file as what they are, with their reasons; only what depends on the
//! nodes is filled in here. Tests run both balancers with them.

use super::node;
use crate::store::parse_url;
use crate::{ClientError, Context};
use clap::{Args, ValueEnum};
use lakeport_admin_api::{self as api, NodeState};
use serde_json::json;
use std::net::IpAddr;
use std::path::{Path, PathBuf};

const HAPROXY: &str = include_str!("lb_config/haproxy.cfg");
const NGINX: &str = include_str!("lb_config/nginx.conf");
/// What HAProxy needs besides where the nodes speak TLS.
const HAPROXY_TLS: &str = "
    # Nodes speak TLS. `--ca-file` names an authority of your own.
    default-server ssl verify required ca-file {{AUTHORITIES}}
";
/// What nginx needs besides where the nodes speak TLS. It has one name for all of them, and it must not be what a
/// client calls the store: whoever calls it otherwise would have every node taken for broken.
const NGINX_TLS: &str = "
    # Nodes speak TLS, and the certificate of each must have this name. `--ca-file` names an authority of your own.
    proxy_ssl_name {{NAME}};
    proxy_ssl_server_name on;
    proxy_ssl_verify on;
    proxy_ssl_verify_depth 4;
    proxy_ssl_trusted_certificate {{AUTHORITIES}};
";

/// Prints the configuration of a balancer for the store as it is
#[derive(Args)]
#[command(before_help = "Examples:
  lakeport admin lb-config haproxy here > haproxy.cfg
  lakeport admin lb-config nginx here --address :8080 > lakeport.conf")]
pub(crate) struct LbConfigArgs {
    /// Load balancer type
    #[arg(value_enum)]
    balancer: Balancer,
    /// Alias of the store
    alias: String,
    /// Listen address of the load balancer: `:80` for IPv4, `[::]:80` for IPv4 and IPv6
    #[arg(long, default_value = ":80", value_name = "HOST:PORT")]
    address: String,
    /// PEM file with certificate and key on the load balancer; enables TLS on port 443
    #[arg(long, value_name = "FILE")]
    certificate: Option<PathBuf>,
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

/// The balancer itself.
struct Front<'a> {
    address: &'a str,
    /// Certificate and key, where it speaks TLS.
    certificate: Option<&'a str>,
    /// Whom it trusts about nodes that speak TLS, if not those whom its machine does.
    authorities: Option<&'a str>,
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
    let tls_name = args.tls_name.as_deref();
    tls_name.map_or(Ok(()), check_name)?;
    let nodes = node::list(&context.api(&args.alias)?).await?;
    let nodes = nodes.iter().filter(|node| stays(node));
    let nodes = nodes.map(|node| Node::read(node, tls_name));
    let nodes = nodes.collect::<Result<Vec<_>, _>>()?;
    if let Some(node) = nodes.iter().find(|node| node.is_loopback()) {
        context.out.note(&format!(
            "node {} has the loopback address {}: the load balancer must run on the same machine",
            node.id, node.host
        ));
    }
    let certificate = args.certificate.as_deref().map(file_name).transpose()?;
    let authorities = context.trust.ca_file.as_deref().map(file_name).transpose()?;
    let front = Front {
        address: &args.address,
        certificate: certificate.as_deref(),
        authorities: authorities.as_deref(),
    };
    let config = match args.balancer {
        Balancer::Haproxy => haproxy(&front, &nodes),
        Balancer::Nginx => nginx(&front, &nodes),
    };
    let object = json!({ "config": config });
    context.out.verbatim("BalancerConfig", &object, || config)
}

/// Whether a node will go on serving. The process of one that leaves ends as soon as it holds nothing, so no client
/// should be sent there any more. A witness is far from the data.
fn stays(node: &api::Node) -> bool {
    node.state != NodeState::Removed && node.leaving_since.is_none() && !node.witness
}

/// The address goes into the configuration as it is.
fn check_address(address: &str) -> Result<(), ClientError> {
    let is_host = |c: char| c.is_ascii_alphanumeric() || ".-:[]".contains(c);
    let parts = address.rsplit_once(':');
    let is_good = parts.is_some_and(|(host, port)| {
        host.chars().all(is_host) && port.parse::<u16>().is_ok_and(|port| port != 0)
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

impl Front<'_> {
    /// Where it listens, without TLS and with it. Port 443 is for TLS alone if there is a certificate.
    fn listens(&self) -> (Option<String>, Option<(String, &str)>) {
        let (host, port) = self.address.rsplit_once(':').unwrap_or_default();
        let secure = self.certificate.map(|file| (format!("{host}:443"), file));
        let plain = secure.is_none() || port != "443";
        (plain.then(|| self.address.to_owned()), secure)
    }
}

impl Node {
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
        Ok(Self {
            id: node.id,
            host: url.host_str().unwrap_or_default().to_owned(),
            port: url.port_or_known_default().unwrap_or_default(),
            tls_name: tls_name.map(str::to_owned),
        })
    }

    fn is_loopback(&self) -> bool {
        matches!(self.host.as_str(), "localhost" | "[::1]") || self.host.starts_with("127.")
    }
}

fn haproxy(front: &Front<'_>, nodes: &[Node]) -> String {
    let is_secure = nodes.iter().any(|node| node.tls_name.is_some());
    let server = |node: &Node, more: &str| {
        let Node { id, host, port, .. } = node;
        let tls = match &node.tls_name {
            Some(name) => format!(" sni str({name}) check-sni {name}"),
            // While a store is moved to TLS, node by node.
            None if is_secure => " no-ssl".to_owned(),
            None => String::new(),
        };
        format!("    server node{id} {host}:{port} {more}{tls}")
    };
    let upload = |node: &Node| server(node, &format!("tcp-ut 20s track nodes/node{}", node.id));
    // The id fixes a node's place on the hash ring when others are added or removed.
    let file =
        |node: &Node| server(node, &format!("id {0} tcp-ut 2s track nodes/node{0}", node.id));
    let (plain, secure) = front.listens();
    let plain = plain.map(|address| format!("    bind {address}"));
    let secure =
        secure.map(|(address, file)| format!("    bind {address} ssl crt {file} alpn h2,http/1.1"));
    let listen: Vec<_> = plain.into_iter().chain(secure).collect();
    let placeholders: [(&str, &str); 6] = [
        ("LISTEN", &listen.join("\n")),
        ("SERVERS", &lines(nodes, |node| server(node, "tcp-ut 2s"))),
        ("FILES", &lines(nodes, file)),
        ("UPLOADS", &lines(nodes, upload)),
        ("TLS", if is_secure { HAPROXY_TLS } else { "" }),
        ("AUTHORITIES", front.authorities.unwrap_or("@system-ca")),
    ];
    fill(HAPROXY, &placeholders)
}

fn nginx(front: &Front<'_>, nodes: &[Node]) -> String {
    let server =
        |node: &Node, role: &str| format!("    server {}:{} {role};", node.host, node.port);
    // One that fails is left alone for a while, as long as others don't.
    let first = |node: &Node| server(node, "max_fails=1 fail_timeout=3s");
    let backup = |node: &Node| server(node, "max_fails=0 backup");
    // The holder, and all others in case it is down.
    let upstream = |holder: &Node| {
        let name = format!("lakeport_node{}", holder.id);
        let servers =
            lines(nodes, |node| if node.id == holder.id { first(node) } else { backup(node) });
        format!(
            "upstream {name} {{
    zone {name} 256k;
{servers}
    keepalive 16;
    keepalive_timeout 20s;
}}"
        )
    };
    let holder = |node: &Node| format!("    {0} lakeport_node{0};", node.id);
    let (plain, secure) = front.listens();
    let plain = plain.map(|address| nginx_listen(&address, ""));
    let secure = secure.map(|(address, file)| {
        let listen = nginx_listen(&address, " ssl http2");
        format!("{listen}\n    ssl_certificate {file};\n    ssl_certificate_key {file};")
    });
    let listen: Vec<_> = plain.into_iter().chain(secure).collect();
    let tls_name = nodes.iter().find_map(|node| node.tls_name.as_deref());
    let system = "/etc/ssl/certs/ca-certificates.crt";
    let placeholders: [(&str, &str); 10] = [
        ("LISTEN", &listen.join("\n")),
        ("SERVERS", &lines(nodes, first)),
        ("BACKUPS", &lines(nodes, backup)),
        ("FILES", &lines(nodes, |node| server(node, "max_fails=0 weight=10"))),
        ("HOLDERS", &lines(nodes, holder)),
        ("UPSTREAMS", &lines(nodes, upstream)),
        ("SCHEME", tls_name.map_or("http", |_| "https")),
        ("TLS", tls_name.map_or("", |_| NGINX_TLS)),
        ("NAME", tls_name.unwrap_or_default()),
        ("AUTHORITIES", front.authorities.unwrap_or(system)),
    ];
    fill(NGINX, &placeholders)
}

/// nginx takes a port alone for what others write as `:80`, and `[::]` for IPv6 alone.
fn nginx_listen(address: &str, how: &str) -> String {
    let both = if address.starts_with("[::]:") { " ipv6only=off" } else { "" };
    let address = address.strip_prefix(':').unwrap_or(address);
    format!("    listen {address}{both}{how} default_server;")
}

fn lines(nodes: &[Node], line: impl Fn(&Node) -> String) -> String {
    nodes.iter().map(line).collect::<Vec<_>>().join("\n")
}

/// Replaces each placeholder, a name in double braces, with its text.
fn fill(template: &str, placeholders: &[(&str, &str)]) -> String {
    let mut filled = template.trim_end().to_owned();
    for (name, text) in placeholders {
        filled = filled.replace(&format!("{{{{{name}}}}}"), text);
    }
    filled
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(id: u64, url: &str, tls_name: Option<&str>) -> Result<Node, ClientError> {
        let node = api::Node { id, api_address: url.to_owned(), ..api::Node::default() };
        Node::read(&node, tls_name)
    }

    fn nodes(scheme: &str) -> Vec<Node> {
        let node = |id| read(id, &format!("{scheme}://node{id}:9000"), None).unwrap();
        [1, 3].map(node).into()
    }

    fn at(address: &str) -> Front<'_> {
        Front { address, certificate: None, authorities: None }
    }

    #[test]
    fn nobody_is_sent_to_a_node_that_leaves() {
        let node = |state, is_leaving: bool| api::Node {
            state,
            leaving_since: is_leaving.then(String::new),
            ..api::Node::default()
        };
        assert!(stays(&node(NodeState::Ok, false)));
        assert!(stays(&node(NodeState::Down, false)));
        assert!(!stays(&node(NodeState::Removed, false)));
        assert!(!stays(&node(NodeState::Ok, true)));
    }

    #[test]
    fn haproxy_knows_every_node_by_its_number() {
        let config = haproxy(&at(":80"), &nodes("http"));
        assert!(config.contains("\n    bind :80\n"));
        assert!(!config.contains("ssl verify"));
        for expected in [
            "\n    server node1 node1:9000 tcp-ut 2s\n    server node3 node3:9000 tcp-ut 2s\n",
            "\n    server node3 node3:9000 tcp-ut 20s track nodes/node3",
        ] {
            assert!(config.contains(expected), "{config}");
        }
        let mut nodes = nodes("https");
        nodes.push(read(4, "http://node4:9000", None).unwrap());
        let secure = haproxy(&at(":80"), &nodes);
        assert!(secure.contains("\n    default-server ssl verify required ca-file @system-ca\n"));
        assert!(secure.contains("node3:9000 tcp-ut 2s sni str(node3) check-sni node3\n"));
        assert!(secure.ends_with("node4:9000 tcp-ut 20s track nodes/node4 no-ssl"));
    }

    #[test]
    fn nginx_has_a_way_to_each_holder_and_around_it() {
        let config = nginx(&at(":80"), &nodes("http"));
        assert!(config.contains("\n    listen 80 default_server;\n"));
        assert!(config.contains("\n    3 lakeport_node3;\n"));
        let around = "upstream lakeport_node3 {
    zone lakeport_node3 256k;
    server node1:9000 max_fails=0 backup;
    server node3:9000 max_fails=1 fail_timeout=3s;
";
        assert!(config.contains(around), "{config}");
        assert!(config.contains("proxy_pass http://lakeport;"));
        let secure = nginx(&at("[::]:80"), &nodes("https"));
        for expected in [
            "proxy_pass https://lakeport;",
            "\n    proxy_ssl_name node1;\n",
            "proxy_ssl_verify on;",
            "\n    listen [::]:80 ipv6only=off default_server;\n",
        ] {
            assert!(secure.contains(expected), "{secure}");
        }
    }

    #[test]
    fn certificates_and_authorities_stand_where_they_are_printed_again() {
        let with = |address| Front {
            address,
            certificate: Some("/etc/lake.pem"),
            authorities: Some("/etc/ca.pem"),
        };
        let nodes = nodes("https");
        let check = |config: String, expected: &[&str]| {
            for expected in expected {
                assert!(config.contains(expected), "{expected}: {config}");
            }
        };
        let tls = "\n    bind :443 ssl crt /etc/lake.pem alpn h2,http/1.1\n";
        let trust = "verify required ca-file /etc/ca.pem\n";
        check(haproxy(&with(":80"), &nodes), &["\n    bind :80\n", tls, trust]);
        let alone = haproxy(&with(":443"), &nodes);
        assert!(!alone.contains("bind :443\n") && alone.contains(tls), "{alone}");
        let expected = [
            "\n    listen 10.0.0.1:80 default_server;\n",
            "\n    listen 10.0.0.1:443 ssl http2 default_server;\n",
            "\n    ssl_certificate_key /etc/lake.pem;\n",
            "\n    proxy_ssl_trusted_certificate /etc/ca.pem;\n",
        ];
        check(nginx(&with("10.0.0.1:80"), &nodes), &expected);
        assert_eq!(file_name(Path::new("/a/b.pem")).unwrap(), "/a/b.pem");
        for bad in ["", "/a b", "/a;b", "/a\n"] {
            assert!(file_name(Path::new(bad)).is_err(), "{bad}");
        }
    }

    /// Neither balancer finds an address in a certificate.
    #[test]
    fn a_node_with_tls_needs_a_name() {
        for listed in ["https://10.0.0.1:9000", "https://[fd00::1]"] {
            assert!(read(1, listed, None).is_err(), "{listed}");
            let node = read(1, listed, Some("lake.example.net")).unwrap();
            assert_eq!(node.tls_name.as_deref(), Some("lake.example.net"));
        }
        assert_eq!(read(1, "http://10.0.0.1:9000", None).unwrap().tls_name, None);
        assert!(check_name("lake.example.net").is_ok());
        for bad in ["", "10.0.0.1", "a b", "a;", "::1"] {
            assert!(check_name(bad).is_err(), "{bad}");
        }
    }

    #[test]
    fn every_placeholder_is_filled() {
        for scheme in ["http", "https"] {
            let nodes = nodes(scheme);
            for config in [haproxy(&at(":80"), &nodes), nginx(&at(":80"), &nodes)] {
                assert!(!config.contains("{{"), "{config}");
            }
        }
    }

    #[test]
    fn addresses() {
        for good in [":80", "10.0.0.1:8080", "[::1]:80", "lake:80"] {
            assert!(check_address(good).is_ok(), "{good}");
        }
        for bad in ["", "80", ":", ":0", ":x", "a b:80", "a\n:80", "a;:80"] {
            assert!(check_address(bad).is_err(), "{bad}");
        }
    }
}
