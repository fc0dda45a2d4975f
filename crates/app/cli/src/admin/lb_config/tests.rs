use super::*;

fn read(id: u64, url: &str, tls_name: Option<&str>) -> Result<Node, ClientError> {
    let node = api::Node { id, api_address: url.to_owned(), ..api::Node::default() };
    Node::read(&node, tls_name)
}

fn nodes(scheme: &str) -> Vec<Node> {
    let node = |id| read(id, &format!("{scheme}://node{id}:9000"), None).unwrap();
    [1, 3].map(node).into()
}

fn at(address: &str) -> Front {
    Front { plain: vec![address.to_owned()], ..Front::default() }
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
fn passing_tls_through_needs_no_file_and_routes_by_the_first_label() {
    let config = render::haproxy_passthrough(&passthrough::with_tls_port(":80"), &nodes("https"));
    for expected in [
        "\n    bind :443\n",
        "\n    use-server node3 if { req.ssl_sni -m beg -i holder-3. }\n",
        "\n    server node3 node3:9000 tcp-ut 2s",
    ] {
        assert!(config.contains(expected), "{config}");
    }
    assert!(!["{{", " crt ", "ca-file"].iter().any(|text| config.contains(text)), "{config}");
    assert_eq!(passthrough::with_tls_port("[::]:8080"), "[::]:8080");
}

#[test]
fn a_local_proxy_in_front_still_gets_plain_http() {
    for (endpoint, address, expected) in [
        ("https://share.example.com", ":80", true),
        ("https://share.example.com", "10.0.0.1:8443", true),
        ("https://localhost:8443", "127.0.0.1:8443", true),
        ("https://share.example.com", "127.0.0.1:8443", false),
        ("http://share.example.com", ":80", false),
    ] {
        let found = passthrough::gets_tls_of(&endpoint.parse().unwrap(), address);
        assert_eq!(found, expected, "{endpoint} at {address}");
    }
}

#[test]
fn tls_is_not_passed_through_to_the_previous_release() {
    let node = |feature_level| api::Node { feature_level, ..api::Node::default() };
    assert!(passthrough::check_versions(&[node(21), node(22)]).is_ok());
    assert!(passthrough::check_versions(&[node(21), node(20)]).is_err());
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
    let with = |address| {
        let mut front = Front {
            certificate: Some("/etc/lake.pem".into()),
            authorities: Some("/etc/ca.pem".into()),
            ..Front::default()
        };
        front.listen(address, None, None);
        front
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

#[test]
fn a_certificate_means_tls_on_the_named_port() {
    let check = |is_public, address, http, endpoint: &str, expected: (&str, &str, bool)| {
        let mut front = Front { certificate: Some(String::new()), is_public, ..Front::default() };
        front.listen(address, http, endpoint.parse().ok().as_ref());
        assert_eq!((&*front.secure.join(" "), &*front.plain.join(" "), front.redirects), expected);
    };
    check(false, ":80", None, "", (":443", ":80", true));
    check(false, ":9000", None, "", (":9000", "", false));
    check(false, ":9000", None, "https://lake", (":9000 :443", "", false));
    check(false, ":443", Some(":9000"), "", (":443", ":9000", false));
    check(true, ":80", None, "", (":443", "", false));
    check(true, ":9000", None, "https://lake", (":9000", "", false));
}

#[test]
fn recipients_get_plain_http_only_on_loopback_or_behind_a_proxy() {
    let public = |address| Front { is_public: true, ..at(address) };
    for address in [":80", "0.0.0.0:80", "[::]:80", "10.0.0.1:80", "127.example.net:80"] {
        assert!(public(address).check_tls().is_err(), "{address}");
        assert!(Front { is_behind_tls_proxy: true, ..public(address) }.check_tls().is_ok());
        assert!(at(address).check_tls().is_ok());
    }
    for address in ["127.0.0.1:80", "[::1]:80", "localhost:80"] {
        assert!(public(address).check_tls().is_ok(), "{address}");
    }
}

#[test]
fn a_public_balancer_never_names_an_internal_listener() {
    let node = |id, is_up: bool, bound: Option<&str>| api::Node {
        id,
        api_address: format!("http://node{id}:9000"),
        version: is_up.then(String::new),
        public_listener: bound.map(str::to_owned),
        ..api::Node::default()
    };
    let nodes =
        vec![node(1, true, Some("https://[::]:9443/")), node(2, false, None), node(3, true, None)];
    let found = public_listeners(nodes, |warning| assert!(warning.starts_with("node 3"))).unwrap();
    let found = Vec::from_iter(found.into_iter().map(|node| node.api_address));
    assert_eq!(found, ["https://node1:9443", "https://node2:9443"]);
    assert!(public_listeners(vec![node(1, true, None)], drop).is_err());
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
