//! The addresses that clients are given. Recipients get `delta_sharing.endpoint`, and the store's own users keep the
//! address that they came to.

use crate::authn::principal::RecipientInfo;
use crate::files::file_url::MAX_URL_TTL_S;
use crate::gateway::Gateway;
use crate::http::request::Ingress;
use crate::http::routes::Caller;
use lakeport_http::holder_host;
use lakeport_metadata::control::{ClusterMap, ControlView};
use lakeport_settings::{SHARING_ENDPOINT, SHARING_URL_EXPIRY, SHARING_URLS, UrlMode, parse};
use lakeport_types::{NodeId, TimestampMs};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

/// The nodes whose [`holder_host`] was found to lead to the store, with a certificate for that name.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct HolderHosts {
    /// The HTTPS endpoint that the names are below.
    pub endpoint: String,
    pub nodes: Vec<NodeId>,
}

impl HolderHosts {
    fn endpoint_of(&self, node: NodeId) -> Option<String> {
        let host = self.endpoint.strip_prefix("https://")?;
        self.nodes.contains(&node).then(|| format!("https://{}", holder_host(node, host)))
    }
}

/// What the data-file URLs of one query name.
#[derive(Clone, Debug)]
pub struct FileEndpoints {
    shared: String,
    naming: Naming,
}

/// How the host of a URL names the holder of its file.
#[derive(Clone, Debug)]
enum Naming {
    Not,
    /// By the node's own address.
    Direct(Arc<ClusterMap>),
    /// By a name below the shared endpoint.
    Below(Arc<HolderHosts>),
}

impl FileEndpoints {
    /// The same for a recipient: its own endpoint, if it has one, is the only address that it is known to reach.
    /// One that came to the public listener reaches no node's own address.
    #[must_use]
    pub fn for_recipient(self, recipient: &RecipientInfo, caller: &Caller) -> Self {
        match recipient.endpoint.clone() {
            Some(shared) => Self { shared, naming: Naming::Not },
            None if caller.info.ingress == Ingress::Public => {
                let hosts = caller.holder_hosts().filter(|hosts| hosts.endpoint == self.shared);
                Self { naming: hosts.map_or(Naming::Not, Naming::Below), ..self }
            }
            None => self,
        }
    }

    /// The endpoint in the URL of a file that is held by this node.
    pub fn of(&self, holder: NodeId) -> String {
        let own = match &self.naming {
            Naming::Not => None,
            Naming::Direct(map) => {
                map.nodes.get(&holder).and_then(|node| parse::endpoint(&node.api_address).ok())
            }
            Naming::Below(hosts) => hosts.endpoint_of(holder),
        };
        own.unwrap_or_else(|| self.shared.clone())
    }
}

impl Gateway {
    /// Tells the gateway which host names of holders work. Without them, file URLs have the endpoint's host.
    pub fn set_holder_hosts(&self, hosts: Option<HolderHosts>) {
        self.holder_hosts.store(hosts.map(Arc::new));
    }

    /// Tells the gateway what it is reached at, once the listener is bound.
    pub fn set_detected_endpoint(&self, endpoint: String) {
        self.detected_endpoint.store(Arc::new(origin(&endpoint)));
    }

    /// Tells the gateway whether only this machine can reach it. Until then it is taken for reachable
    /// from elsewhere.
    pub fn set_on_loopback(&self, on_loopback: bool) {
        self.on_loopback.store(on_loopback, Ordering::Relaxed);
    }

    /// Whether nobody on a network can listen to what is answered.
    pub(crate) fn is_on_loopback(&self) -> bool {
        self.on_loopback.load(Ordering::Relaxed)
    }

    /// Whether a user who came to this `host` could have used TLS: at the listener, or at a proxy before it.
    pub(crate) fn has_tls(&self, view: &ControlView, host: Option<&str>) -> bool {
        self.detected_endpoint.load().starts_with("https://") || self.is_tls_proxy(view, host)
    }

    /// Whether `address` has the host and port of an HTTPS endpoint that serves users as well as recipients. A proxy
    /// that is not trusted can't report that it has terminated TLS.
    fn is_tls_proxy(&self, view: &ControlView, address: Option<&str>) -> bool {
        let origin = address.and_then(|address| written(address.split('/').next()?, true));
        let both = self.named_endpoint(view).zip(origin);
        !self.has_public_listener()
            && both.is_some_and(|(named, origin)| {
                format!("{named}/").starts_with(&format!("{origin}/"))
            })
    }

    /// Whether this node has a listener that serves only recipients.
    pub fn has_public_listener(&self) -> bool {
        self.settings.public_listener.is_some()
    }

    /// The endpoint that an operator has named: by the environment, or else by the setting. Without a slash at
    /// the end.
    pub fn named_endpoint(&self, view: &ControlView) -> Option<String> {
        let set = || view.setting_value(SHARING_ENDPOINT.name()).ok().flatten();
        let named = self.settings.sharing_endpoint.clone().or_else(set);
        named.map(|endpoint| origin(&endpoint))
    }

    /// The address that a request came to, or else the one that this node listens on.
    fn requested_endpoint(&self, host: Option<&str>, secure: bool) -> String {
        let endpoint = host.and_then(|host| written(host, secure));
        endpoint.unwrap_or_else(|| self.detected_endpoint.load().as_ref().clone())
    }

    /// The endpoint for a user or an engine whose request came with this `host`, over TLS or not.
    pub(crate) fn user_endpoint(
        &self,
        view: &ControlView,
        host: Option<&str>,
        secure: bool,
    ) -> String {
        self.requested_endpoint(host, secure || self.is_tls_proxy(view, host))
    }

    /// The same for a recipient.
    pub(crate) fn recipient_endpoint(
        &self,
        view: &ControlView,
        host: Option<&str>,
        secure: bool,
    ) -> String {
        self.named_endpoint(view).unwrap_or_else(|| self.requested_endpoint(host, secure))
    }

    /// The endpoint in the profiles that a user issues. Unless one is configured, it is guessed from the user's request.
    pub(crate) fn profile_endpoint(
        &self,
        view: &ControlView,
        host: Option<&str>,
        secure: bool,
    ) -> String {
        self.named_endpoint(view).unwrap_or_else(|| {
            let requested = self.requested_endpoint(host, secure);
            let public = self.settings.public_listener.as_ref();
            public
                .and_then(|public| parse::listener_endpoint(public.as_str(), &requested))
                .unwrap_or(requested)
        })
    }

    /// The endpoint for a recipient whose request has no [`Caller`].
    pub fn endpoint_of<B>(&self, view: &ControlView, request: &http::Request<B>) -> String {
        let info = request.extensions().get::<crate::RequestInfo>();
        let host = crate::http::request::address(request);
        self.recipient_endpoint(view, host.as_deref(), info.is_some_and(|info| info.secure))
    }

    /// What data-file URLs made now name, in a store of these nodes: nodes, or what the client was told to
    /// reach the store by ([`Caller::endpoint`]). A node alone has no other address.
    pub fn file_endpoints(
        &self,
        view: &ControlView,
        map: &Arc<ClusterMap>,
        shared: String,
    ) -> FileEndpoints {
        let is_direct = SHARING_URLS.get(view) == UrlMode::Direct && map.nodes.len() > 1;
        let naming = if is_direct { Naming::Direct(Arc::clone(map)) } else { Naming::Not };
        FileEndpoints { shared, naming }
    }

    /// How long data-file URLs made now are good for. URLs that are out keep the life they have.
    pub fn sharing_url_ttl(&self, view: &ControlView) -> Duration {
        SHARING_URL_EXPIRY.get(view)
    }

    /// How long a data-file URL that is out now can be good for, whenever it was made: files that URLs may
    /// name have to stay until then.
    pub fn longest_url_ttl(&self, view: &ControlView, now: TimestampMs) -> Duration {
        let longest = Duration::from_secs(MAX_URL_TTL_S);
        match view.setting(SHARING_URL_EXPIRY.name()) {
            Ok(None) => SHARING_URL_EXPIRY.default_value(),
            // Whatever it was before, those URLs have ended.
            Ok(Some(setting)) if setting.current.changed.plus(longest) < now => {
                self.sharing_url_ttl(view)
            }
            Ok(Some(_)) | Err(_) => longest,
        }
    }
}

/// An endpoint as clients name it. One that is none was stored before endpoints were checked.
fn origin(endpoint: &str) -> String {
    parse::public_url(endpoint).unwrap_or_else(|_| endpoint.trim_end_matches('/').to_owned())
}

/// The endpoint that a client has used itself. What else may stand in a `Host` header gets into no profile and no
/// URL.
fn written(address: &str, secure: bool) -> Option<String> {
    let host = address.split('/').next()?;
    let is_plain = |byte: u8| byte.is_ascii_alphanumeric() || b"-._:[]".contains(&byte);
    if host.is_empty() || !host.bytes().all(is_plain) {
        return None;
    }
    let scheme = if secure { "https" } else { "http" };
    parse::public_url(&format!("{scheme}://{address}")).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_checked_nodes_are_named_in_the_host() {
        let shared = "https://share.example.com:8443".to_owned();
        let hosts = HolderHosts { endpoint: shared.clone(), nodes: vec![NodeId(1), NodeId(12)] };
        let endpoints = FileEndpoints { shared, naming: Naming::Below(Arc::new(hosts)) };
        assert_eq!(endpoints.of(NodeId(12)), "https://holder-12.share.example.com:8443");
        assert_eq!(endpoints.of(NodeId(2)), "https://share.example.com:8443");
    }

    #[test]
    fn a_client_is_sent_where_it_came_to() {
        for (host, secure, expected) in [
            ("10.1.2.3:9000", false, "http://10.1.2.3:9000"),
            ("Lake.Example.net", true, "https://lake.example.net"),
            ("lake.example.net:443", true, "https://lake.example.net"),
            ("example.net/lake", true, "https://example.net/lake"),
            ("lake_1:9000", false, "http://lake_1:9000"),
            ("[fd00::2]:9000", false, "http://[fd00::2]:9000"),
        ] {
            assert_eq!(written(host, secure).as_deref(), Some(expected));
        }
        for bad in ["", ":9000", "x:y", "/y", "x/y?z", "x?y", "u@x", "x y", "x\ty", "%78", "[::1"] {
            assert_eq!(written(bad, false), None, "{bad}");
        }
    }
}
