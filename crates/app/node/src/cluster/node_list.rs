//! The nodes of a cluster as the command line names them, and which of them is this one.

use super::super::expand::expand_all;
use anyhow::{Context, Result, bail};
use std::io;
use std::net::{IpAddr, SocketAddr, ToSocketAddrs, UdpSocket};
use std::time::Duration;
use tokio::time::Instant;
use url::Url;

/// How long a node that does not find itself waits for names to become known: a machine that has just booted may
/// be up before its name service.
const NAMES_WITHIN: Duration = Duration::from_secs(60);
/// Between two questions to the name service.
const LOOK_EVERY: Duration = Duration::from_secs(1);

/// What the command line names.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum NodeList {
    /// Drives of this machine: a store of one node.
    Alone(Vec<String>),
    /// Drives of several nodes, in the order in which they are first named.
    Many(Vec<NodeUrl>),
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct NodeUrl {
    /// `http://host:port`, as clients and other nodes reach it.
    pub(crate) origin: String,
    pub(crate) host: String,
    pub(crate) port: u16,
    pub(crate) is_secure: bool,
    /// Paths on that node.
    pub(crate) drives: Vec<String>,
}

/// This node among those listed.
#[derive(Clone, Debug)]
pub(crate) struct Others {
    pub(crate) nodes: Vec<NodeUrl>,
    pub(crate) me: usize,
}

impl Others {
    pub(crate) fn own(&self) -> &NodeUrl {
        &self.nodes[self.me]
    }

    /// All but this one, with their indexes in the list.
    pub(crate) fn others(&self) -> impl Iterator<Item = (usize, &NodeUrl)> {
        let nodes = self.nodes.iter().enumerate();
        nodes.filter(|(n, _)| *n != self.me)
    }

    /// Two nodes that were started with different lists have different digests.
    pub(crate) fn digest(&self) -> String {
        let mut text = String::new();
        for node in &self.nodes {
            for drive in &node.drives {
                text.push_str(&format!("{}{drive}\n", node.origin));
            }
        }
        let hash = aws_lc_rs::digest::digest(&aws_lc_rs::digest::SHA256, text.as_bytes());
        hex::encode(&hash.as_ref()[..16])
    }

    /// How long the list is: what people see first where two of them differ.
    pub(crate) fn summary(&self) -> String {
        let n_drives: usize = self.nodes.iter().map(|node| node.drives.len()).sum();
        format!("{} nodes and {n_drives} drives", self.nodes.len())
    }
}

impl NodeList {
    /// Reads `/data/d{1...4}` or `http://node{1...4}:9000/mnt/d{1...4}`, or a list of either.
    pub(crate) fn parse(words: &[String]) -> Result<Self> {
        let locations = expand_all(words)?;
        let is_url = |location: &String| location.contains("://");
        if !locations.iter().any(is_url) {
            if let Some(location) = locations.iter().find(|p| is_almost_url(p)) {
                bail!(
                    "'{location}' is neither a path nor a URL\n  fix: use http://NODE:PORT/PATH for a node's drive, \
                     or ./{location} for a directory of that name"
                );
            }
            return Ok(Self::Alone(locations));
        }
        if let Some(path) = locations.iter().find(|p| !is_url(p)) {
            bail!(
                "'{path}' is a path, but other drives are URLs\n  fix: list every drive as \
                 http://NODE:PORT/PATH, or use only paths for a single node"
            );
        }
        let mut nodes: Vec<NodeUrl> = Vec::new();
        for location in &locations {
            let node = NodeUrl::parse(location)?;
            match nodes.iter_mut().find(|n| n.origin == node.origin) {
                Some(known) => known.drives.extend(node.drives),
                None => nodes.push(node),
            }
        }
        if nodes.iter().any(|n| n.is_secure != nodes[0].is_secure) {
            bail!("the node list mixes http and https: use one scheme for all nodes");
        }
        Ok(Self::Many(nodes))
    }
}

/// `node1:9000/mnt/d1`, `http:/node1:9000/mnt/d1`: taken for folders, they would become a store of their own on
/// the disk of the system.
fn is_almost_url(location: &str) -> bool {
    let first = location.split('/').next().unwrap_or_default();
    first.contains(':')
}

impl NodeUrl {
    fn parse(text: &str) -> Result<Self> {
        let url = Url::parse(text).with_context(|| format!("'{text}' is not a valid URL"))?;
        let is_secure = match url.scheme() {
            "http" => false,
            "https" => true,
            other => bail!("'{text}': {other} is neither http nor https"),
        };
        let host = url.host_str().with_context(|| format!("'{text}' has no host"))?;
        // The usual ones count as none, unless they are written out.
        let usual = url.port_or_known_default();
        let written = usual.filter(|port| text.contains(&format!(":{port}/")));
        let port = url.port().or(written);
        let port = port.with_context(|| format!("'{text}' has no port: use {host}:9000"))?;
        let is_plain = url.query().is_none() && url.fragment().is_none() && url.username() == "";
        if url.path() == "/" || !is_plain {
            bail!("'{text}' has no drive path: use http://{host}:{port}/PATH");
        }
        let path = percent_encoding::percent_decode_str(url.path()).decode_utf8()?;
        Ok(Self {
            origin: format!("{}://{host}:{port}", url.scheme()),
            host: host.to_owned(),
            port,
            is_secure,
            drives: vec![path.into_owned()],
        })
    }

    /// The host as a number, or as its name says.
    fn bare_host(&self) -> &str {
        self.host.trim_matches(['[', ']'])
    }

    /// Whether the host is named as one that only this machine reaches. What its name stands for does not
    /// matter: Debian gives each machine's own name the address 127.0.1.1, and the others reach it all the same.
    pub(crate) fn is_loopback(&self) -> bool {
        let ip = self.bare_host().parse::<IpAddr>();
        ip.map_or_else(|_| self.host == "localhost", |ip| ip.is_loopback())
    }

    /// Fails where the name is not known, or not yet.
    fn addresses(&self) -> io::Result<Vec<IpAddr>> {
        let addresses = (self.bare_host(), 0).to_socket_addrs()?;
        Ok(addresses.map(|a| a.ip()).collect())
    }
}

/// An address can be bound exactly where it belongs to an interface.
fn is_own(ip: &IpAddr) -> bool {
    UdpSocket::bind(SocketAddr::new(*ip, 0)).is_ok()
}

/// Finds this node in the list, and waits for names that are not known yet.
pub(crate) async fn find_me_in_time(
    nodes: Vec<NodeUrl>,
    address: Option<SocketAddr>,
) -> Result<Others> {
    let until = Instant::now() + NAMES_WITHIN;
    let mut has_logged = false;
    loop {
        let here = who_is_here(&nodes, address);
        let unknown = if here.is_empty() { unknown_names(&nodes, address) } else { String::new() };
        if unknown.is_empty() {
            return the_one(nodes, &here);
        }
        if Instant::now() > until {
            bail!(
                "can't find this machine in the node list; these host names do not resolve: {unknown}\n  fix: \
                 correct them, or add them to DNS or /etc/hosts"
            );
        }
        if !has_logged {
            tracing::warn!(names = unknown, "waiting for host names to resolve");
            has_logged = true;
        }
        tokio::time::sleep(LOOK_EVERY).await;
    }
}

fn unknown_names(nodes: &[NodeUrl], address: Option<SocketAddr>) -> String {
    let candidates = nodes.iter().filter(|node| port_fits(node, address));
    let unknown = candidates.filter(|node| node.addresses().is_err());
    let names: Vec<&str> = unknown.map(|node| node.host.as_str()).collect();
    names.join(", ")
}

fn port_fits(node: &NodeUrl, address: Option<SocketAddr>) -> bool {
    address.is_none_or(|address| address.port() == node.port)
}

/// Indexes of the nodes that are this machine; `--address` tells them apart where there are several.
fn who_is_here(nodes: &[NodeUrl], address: Option<SocketAddr>) -> Vec<usize> {
    let mut here: Vec<(usize, Vec<IpAddr>)> = Vec::new();
    for (index, node) in nodes.iter().enumerate() {
        let own = if port_fits(node, address) {
            node.addresses().unwrap_or_default()
        } else {
            Vec::new()
        };
        if own.iter().any(is_own) {
            here.push((index, own));
        }
    }
    // Several may have the same port, each at an address of its own.
    let is_named = |own: &[IpAddr]| address.is_some_and(|a| own.contains(&a.ip()));
    if here.iter().any(|(_, own)| is_named(own)) {
        here.retain(|(_, own)| is_named(own));
    }
    here.into_iter().map(|(index, _)| index).collect()
}

fn the_one(nodes: Vec<NodeUrl>, here: &[usize]) -> Result<Others> {
    match here {
        [me] => Ok(Others { me: *me, nodes }),
        [] => {
            let names: Vec<&str> = nodes.iter().map(|n| n.origin.as_str()).collect();
            bail!(
                "none of the nodes listed is this machine: {}\n  fix: list it by one of its own host names or \
                 addresses, with the port of --address",
                names.join(", ")
            )
        }
        _ => bail!(
            "several of the nodes listed are on this machine\n  fix: select one with --address HOST:PORT"
        ),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(words: &[&str]) -> Result<NodeList> {
        let words: Vec<String> = words.iter().map(|w| (*w).to_owned()).collect();
        NodeList::parse(&words)
    }

    fn nodes(words: &[&str]) -> Vec<NodeUrl> {
        match parse(words).unwrap() {
            NodeList::Many(nodes) => nodes,
            NodeList::Alone(paths) => panic!("{paths:?}"),
        }
    }

    fn find_me(nodes: Vec<NodeUrl>, address: Option<SocketAddr>) -> Result<Others> {
        let here = who_is_here(&nodes, address);
        the_one(nodes, &here)
    }

    #[test]
    fn paths_are_one_node_and_addresses_are_several() {
        let alone = parse(&["/data/d{1...2}"]).unwrap();
        assert_eq!(alone, NodeList::Alone(vec!["/data/d1".into(), "/data/d2".into()]));
        let many = nodes(&["http://node{1...2}.lake:9000/mnt/d{1...3}"]);
        assert_eq!(many.len(), 2);
        assert_eq!(many[1].origin, "http://node2.lake:9000");
        assert_eq!(many[1].drives, ["/mnt/d1", "/mnt/d2", "/mnt/d3"]);
        let one_host = nodes(&["http://127.0.0.1:9101/a", "http://127.0.0.1:9102/a"]);
        assert_eq!((one_host[0].port, one_host[1].port), (9101, 9102));
        let usual = nodes(&["https://a:443/mnt/d1"]);
        assert_eq!(usual[0].origin, "https://a:443");
    }

    #[test]
    fn what_makes_no_sense_is_refused() {
        for bad in [&["http:/a:9000/d"][..], &["a:9000/d"], &["[::1]:9000/d"]] {
            assert!(parse(bad).is_err(), "{bad:?}: a folder would become a store");
        }
        let alone = parse(&["./a:1/d", "b/c:2"]).unwrap();
        assert_eq!(alone, NodeList::Alone(vec!["./a:1/d".into(), "b/c:2".into()]));
        for bad in [
            &["http://a:9000/d", "/data"][..],
            &["http://a/d"],
            &["http://a:9000"],
            &["ftp://a:9000/d"],
            &["http://a:9000/d", "https://b:9000/d"],
            &["http://a:9000/d", "http://a:9000/d"],
        ] {
            assert!(parse(bad).is_err(), "{bad:?}");
        }
    }

    #[test]
    fn a_node_finds_itself() {
        let list = || nodes(&["http://127.0.0.1:9101/a", "http://127.0.0.1:9102/a"]);
        let at = |port| Some(SocketAddr::from(([127, 0, 0, 1], port)));
        assert_eq!(find_me(list(), at(9102)).unwrap().me, 1);
        assert!(find_me(list(), None).is_err(), "both are here");
        assert!(find_me(list(), at(9103)).is_err());
        let elsewhere = nodes(&["http://192.0.2.1:9000/a", "http://127.0.0.1:9000/a"]);
        assert_eq!(find_me(elsewhere, None).unwrap().me, 1);
        // One port, and an address for each.
        let list = || nodes(&["http://127.0.0.1:9000/a", "http://127.0.0.2:9000/a"]);
        let at = |last| Some(SocketAddr::from(([127, 0, 0, last], 9000)));
        assert_eq!(find_me(list(), at(2)).unwrap().me, 1);
        assert!(find_me(list(), at(3)).is_err());
    }

    #[test]
    fn what_a_name_stands_for_does_not_keep_others_out() {
        let of = |url: &str| nodes(&[url, "http://192.0.2.1:9000/a"])[0].is_loopback();
        for (url, expected) in [
            ("http://127.0.0.1:9000/a", true),
            ("http://[::1]:9000/a", true),
            ("http://localhost:9000/a", true),
            ("http://10.0.0.1:9000/a", false),
            ("http://node1:9000/a", false),
        ] {
            assert_eq!(of(url), expected, "{url}");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn names_that_nobody_knows_are_waited_for_and_named() {
        // Too long for a name: no name service is asked, which may take long to say no.
        let nobody = "x".repeat(64);
        let named = format!("http://{nobody}:9000/a");
        let list = nodes(&[&named, "http://203.0.113.1:9000/a"]);
        let error = find_me_in_time(list, None).await.unwrap_err().to_string();
        assert!(error.contains(&nobody), "{error}");
        // All names are known: nothing is waited for.
        let list = nodes(&["http://203.0.113.2:9000/a", "http://203.0.113.1:9000/a"]);
        let error = find_me_in_time(list, None).await.unwrap_err().to_string();
        assert!(error.contains("none of the nodes listed"), "{error}");
    }

    #[test]
    fn lists_are_compared_whole() {
        let of = |words: &[&str]| find_me(nodes(words), None).unwrap().digest();
        let one = of(&["http://127.0.0.1:9000/a", "http://192.0.2.1:9000/a"]);
        assert_eq!(one, of(&["http://127.0.0.1:9000/a", "http://192.0.2.1:9000/a"]));
        assert_ne!(one, of(&["http://127.0.0.1:9000/a", "http://192.0.2.1:9000/b"]));
    }
}
