//! Fills the templates of both load balancers. Every value has been validated, and is inserted as it is.

use super::Node;
use super::front::{Front, Prefix};
use lakeport_http::holder_host;
use lakeport_types::NodeId;

const HAPROXY: &str = include_str!("haproxy.cfg");
const HAPROXY_PASSTHROUGH: &str = include_str!("haproxy-passthrough.cfg");
const NGINX: &str = include_str!("nginx.conf");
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

/// The one path that a balancer behind a proxy with TLS also serves to others.
const READY: &str = "/_lakeport/health/ready";
/// Its response to their other requests.
const NEEDS_TLS: &str =
    "use HTTPS: this port serves only a proxy that sends X-Forwarded-Proto: https";

fn audience(front: &Front) -> &'static str {
    if front.is_public {
        "It forwards to the nodes' public listeners, which serve only recipients of shares."
    } else {
        "It publishes S3, STS, the catalog and the admin API: keep it internal. For partners, use `--public`."
    }
}

/// The rules that come before all others.
fn haproxy_rules(front: &Front) -> Vec<String> {
    let mut rules = Vec::new();
    if front.redirects {
        rules.push("redirect scheme https code 308 unless { ssl_fc }".to_owned());
    }
    if front.is_behind_tls_proxy {
        rules.push(format!(
            "deny content-type text/plain string \"{NEEDS_TLS}\" \
             unless {{ req.hdr(x-forwarded-proto) -i https }} or {{ path {READY} }}"
        ));
    }
    if front.is_outermost {
        rules.push("del-header x-forwarded- -m beg".to_owned());
    }
    if let Some(Prefix { path, host }) = &front.prefix {
        let host = host.as_ref().map(|host| format!(" {{ req.hdr(host) -i {host} }}"));
        let condition = format!("if {{ path_beg {path}/ }}{}", host.unwrap_or_default());
        rules.push(format!("set-header X-Forwarded-Prefix {path} {condition}"));
        rules.push(format!("set-path %[path,bytes({})] {condition}", path.len()));
    }
    rules.iter().map(|rule| format!("    http-request {rule}")).collect()
}

pub(super) fn haproxy(front: &Front, nodes: &[Node]) -> String {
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
    let certificate = front.certificate.as_deref().unwrap_or_default();
    let plain = front.plain.iter().map(|address| format!("    bind {address}"));
    let secure = front
        .secure
        .iter()
        .map(|address| format!("    bind {address} ssl crt {certificate} alpn h2,http/1.1"));
    let listen: Vec<_> = plain.chain(secure).chain(haproxy_rules(front)).collect();
    let placeholders: [(&str, &str); _] = [
        ("AUDIENCE", audience(front)),
        ("LISTEN", &listen.join("\n")),
        (
            "FORWARDED_PROTO",
            if front.is_behind_tls_proxy { "https" } else { "%[ssl_fc,iif(https,http)]" },
        ),
        ("SERVERS", &lines(nodes, |node| server(node, "tcp-ut 2s"))),
        ("FILES", &lines(nodes, file)),
        ("UPLOADS", &lines(nodes, upload)),
        ("TLS", if is_secure { HAPROXY_TLS } else { "" }),
        ("AUTHORITIES", front.authorities.as_deref().unwrap_or("@system-ca")),
    ];
    fill(HAPROXY, &placeholders)
}

pub(super) fn haproxy_passthrough(address: &str, nodes: &[Node]) -> String {
    // Only the first label is compared, so the configuration outlasts a change of the endpoint.
    let holder = |node: &Node| {
        let label = holder_host(NodeId(node.id), "");
        format!("    use-server node{} if {{ req.ssl_sni -m beg -i {label} }}", node.id)
    };
    let server = |node: &Node| format!("    server node{} {} tcp-ut 2s", node.id, node.address());
    let placeholders: [(&str, &str); _] = [
        ("ADDRESS", address),
        ("HOLDERS", &lines(nodes, holder)),
        ("SERVERS", &lines(nodes, server)),
    ];
    fill(HAPROXY_PASSTHROUGH, &placeholders)
}

pub(super) fn nginx(front: &Front, nodes: &[Node]) -> String {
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
    let plain = front.plain.iter().map(|address| nginx_listen(address, ""));
    let secure = front.secure.iter().map(|address| nginx_listen(address, " ssl http2"));
    let mut listen: Vec<_> = plain.chain(secure).collect();
    if let Some(file) = &front.certificate {
        listen.push(format!("    ssl_certificate {file};\n    ssl_certificate_key {file};\n    ssl_protocols TLSv1.2 TLSv1.3;"));
    }
    if front.redirects {
        listen.push("    if ($scheme = http) { return 308 https://$host$request_uri; }".to_owned());
    }
    if front.is_behind_tls_proxy {
        // nginx has no operator that joins two conditions.
        listen.push(format!(
            "    set $lakeport_arrival \"$uri $http_x_forwarded_proto\";
    if ($lakeport_arrival !~* \"^{READY} [a-z]*$|[ ,]https$\") {{ return 403 \"{NEEDS_TLS}\"; }}"
        ));
    }
    let (forwarded_for, forwarded_prefix) = if front.is_outermost {
        ("$remote_addr", "\"\"")
    } else {
        ("$proxy_add_x_forwarded_for", "$http_x_forwarded_prefix")
    };
    let prefix = front.prefix.as_ref();
    let tls_name = nodes.iter().find_map(|node| node.tls_name.as_deref());
    let system = "/etc/ssl/certs/ca-certificates.crt";
    let placeholders: [(&str, &str); _] = [
        ("AUDIENCE", audience(front)),
        ("FORWARDED_FOR", forwarded_for),
        ("FORWARDED_PROTO", if front.is_behind_tls_proxy { "https" } else { "$scheme" }),
        ("FORWARDED_PREFIX", prefix.map_or(forwarded_prefix, |_| "$lakeport_prefix")),
        (
            "PREFIX_MAPS",
            &prefix.map(|prefix| nginx_prefix_maps(prefix, forwarded_prefix)).unwrap_or_default(),
        ),
        ("PREFIX", &prefix.map(|prefix| format!("(\\Q{}\\E)?", prefix.path)).unwrap_or_default()),
        ("TARGET", prefix.map_or("", |_| "$lakeport_target")),
        // Recipients upload nothing, and the bodies of their queries are buffered on disk.
        ("BODY_MAX", if front.is_public { "16m" } else { "0" }),
        ("LISTEN", &listen.join("\n")),
        ("SERVERS", &lines(nodes, first)),
        ("BACKUPS", &lines(nodes, backup)),
        ("FILES", &lines(nodes, |node| server(node, "max_fails=0 weight=10"))),
        ("HOLDERS", &lines(nodes, holder)),
        ("UPSTREAMS", &lines(nodes, upstream)),
        ("SCHEME", tls_name.map_or("http", |_| "https")),
        ("TLS", tls_name.map_or("", |_| NGINX_TLS)),
        ("NAME", tls_name.unwrap_or_default()),
        ("AUTHORITIES", front.authorities.as_deref().unwrap_or(system)),
    ];
    fill(NGINX, &placeholders)
}

/// `otherwise` is the value of `X-Forwarded-Prefix` for requests outside the prefix.
fn nginx_prefix_maps(Prefix { path, host }: &Prefix, otherwise: &str) -> String {
    let host = host.as_ref().map_or_else(|| "[^ ]*".to_owned(), |host| format!("\\Q{host}\\E"));
    format!(
        r#"
# Removes the path prefix. Only a named capture of $request_uri keeps the rest as it was sent.
map "$http_host $request_uri" $lakeport_target {{
    default $request_uri;
    "~^{host} \Q{path}\E(?<lakeport_rest>/.*)$" $lakeport_rest;
}}

map "$http_host $request_uri" $lakeport_prefix {{
    default {otherwise};
    "~^{host} \Q{path}\E/" {path};
}}
"#
    )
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
