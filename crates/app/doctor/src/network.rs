//! Whether a host can be reached: DNS, TCP and TLS.

use crate::{Check, Run, tls};
use lakeport_diagnostics::{Advice, Code};
use lakeport_http::{Destination, proxy_origin};
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;
use tokio::net::{TcpStream, lookup_host};
use tokio::time::timeout;
use url::{Host, Url};

/// For a DNS lookup, a connection or a TLS handshake.
pub(crate) const STEP_TIME: Duration = Duration::from_secs(10);
/// Addresses of one name that are tried.
const ADDRESSES_MAX: usize = 16;

pub(crate) const SET_ENDPOINT: &str =
    "lakeport admin config set ALIAS delta_sharing.endpoint https://HOST, and issue new profiles";

/// Checks the host of a URL, and returns whether requests may be sent to it.
pub(crate) async fn check_host(url: &Url, run: &mut Run<'_>) -> bool {
    let origin = url.origin().ascii_serialization();
    if proxy_origin(Destination::Api, url).is_some() {
        let message = "DNS, TCP and TLS are left to the HTTP proxy of the environment; set NO_PROXY to check them";
        return run.add(Check("connect", &origin).skipped(message));
    }
    let name = match url.host() {
        Some(Host::Ipv6(address)) => address.to_string(),
        _ => url.host_str().unwrap_or_default().to_owned(),
    };
    let port = url.port_or_known_default().unwrap_or_default();
    let Some(addresses) = resolve(&name, port, run).await else {
        return false;
    };
    let Some(stream) = connect(&origin, &addresses, run).await else {
        return false;
    };
    let check = Check("tls", &origin);
    if url.scheme() == "https" {
        let finding = tls::check(check, &name, stream, run.options).await;
        return run.add(finding) || run.options.insecure;
    }
    let remedy = format!(
        "start the servers with --certs-dir, or end TLS at the load balancer; then run {SET_ENDPOINT}"
    );
    let finding = if addresses.iter().all(|address| address.ip().to_canonical().is_loopback()) {
        check.warning(
            Advice::EndpointSetUp,
            "plain HTTP, which is safe only on this machine",
            remedy,
        )
    } else {
        check.failed("plain HTTP: tokens and data are not encrypted", remedy)
    };
    run.add(finding.with_code(Code::PlainHttp));
    true
}

async fn resolve(name: &str, port: u16, run: &mut Run<'_>) -> Option<Vec<SocketAddr>> {
    let check = Check("dns", name);
    let found = match timeout(STEP_TIME, lookup_host((name, port))).await {
        Ok(found) => found.map_err(|error| error.to_string()),
        Err(_) => Err("the lookup timed out".to_owned()),
    };
    let addresses: Vec<SocketAddr> = match found {
        Ok(found) => found.take(ADDRESSES_MAX).collect(),
        Err(why) => {
            let remedy =
                format!("add a DNS record for {name}; or choose another name with {SET_ENDPOINT}");
            let finding = check.failed(format!("the name does not resolve: {why}"), remedy);
            run.add(finding.with_code(Code::HostNotResolved { host: name }));
            return None;
        }
    };
    let listed: Vec<String> = addresses.iter().map(|address| address.ip().to_string()).collect();
    let listed = listed.join(", ");
    let remedy = format!("for recipients elsewhere, give the store a public name: {SET_ENDPOINT}");
    run.add(if addresses.iter().all(|address| address.ip().is_loopback()) {
        let message = format!("loopback address ({listed}), which only this machine can reach");
        check.warning(Advice::EndpointSetUp, message, remedy).with_code(Code::EndpointNotPublic)
    } else if addresses.iter().all(|address| is_private(address.ip())) {
        let message = format!("private address ({listed}), which only this network can reach");
        check.warning(Advice::EndpointSetUp, message, remedy).with_code(Code::EndpointNotPublic)
    } else {
        check.ok(listed)
    });
    Some(addresses)
}

fn is_private(address: IpAddr) -> bool {
    match address.to_canonical() {
        IpAddr::V4(v4) => {
            v4.is_private() || v4.is_link_local() || v4.is_loopback() || v4.is_unspecified()
        }
        IpAddr::V6(v6) => {
            v6.is_unique_local()
                || v6.is_unicast_link_local()
                || v6.is_loopback()
                || v6.is_unspecified()
        }
    }
}

async fn connect(origin: &str, addresses: &[SocketAddr], run: &mut Run<'_>) -> Option<TcpStream> {
    let attempts = addresses.iter().map(|address| timeout(STEP_TIME, TcpStream::connect(*address)));
    let mut stream = None;
    let mut failures = Vec::new();
    for (address, attempt) in addresses.iter().zip(futures::future::join_all(attempts).await) {
        match attempt {
            Ok(Ok(connected)) => stream = stream.or(Some(connected)),
            Ok(Err(error)) => failures.push(format!("{address}: {error}")),
            Err(_) => failures.push(format!("{address}: timed out")),
        }
    }
    let check = Check("connect", origin);
    let failures = failures.join("; ");
    run.add(match &stream {
        None => check.failed(
            format!("no connection: {failures}"),
            "start the server or load balancer at this port, and open the port in the firewalls on the way",
        ),
        Some(_) if failures.is_empty() => check.ok("the port is open"),
        Some(_) => check.warning(
            Advice::EndpointSetUp,
            format!("some addresses can't be reached: {failures}"),
            "serve these addresses too, or remove their DNS records",
        ),
    });
    stream
}
