//! What clients are told to reach the store by: in profiles of recipients, in the URLs of data files, and by the
//! catalog.

use crate::authn::principal::RecipientInfo;
use crate::files::file_url::MAX_URL_TTL_S;
use crate::gateway::Gateway;
use lakeport_metadata::control::{ClusterMap, ControlView};
use lakeport_settings::{SHARING_ENDPOINT, SHARING_URL_EXPIRY, SHARING_URLS, UrlMode, parse};
use lakeport_types::{NodeId, TimestampMs};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

/// What the data-file URLs of one query name.
#[derive(Clone, Debug)]
pub struct FileEndpoints {
    shared: String,
    /// The nodes, when URLs name them.
    nodes: Option<Arc<ClusterMap>>,
}

impl FileEndpoints {
    /// The same for a recipient: its own endpoint, if it has one, is the only address that it is known to reach.
    #[must_use]
    pub fn for_recipient(self, recipient: &RecipientInfo) -> Self {
        match recipient.endpoint.clone() {
            Some(shared) => Self { shared, nodes: None },
            None => self,
        }
    }

    /// The endpoint in the URL of a file that is held by this node.
    pub fn of(&self, holder: NodeId) -> String {
        let node = self.nodes.as_ref().and_then(|map| map.nodes.get(&holder));
        let own = node.and_then(|node| parse::endpoint(&node.api_address).ok());
        own.unwrap_or_else(|| self.shared.clone())
    }
}

impl Gateway {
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

    /// Whether clients can reach the store over TLS: at the listener, or at a proxy before it.
    pub(crate) fn has_tls(&self, view: &ControlView) -> bool {
        let is_secure = |endpoint: &str| endpoint.starts_with("https://");
        let named = self.named_endpoint(view);
        is_secure(&self.detected_endpoint.load()) || named.as_deref().is_some_and(is_secure)
    }

    /// The endpoint that an operator has named: by the environment, or else by the setting. Without a slash at
    /// the end.
    pub fn named_endpoint(&self, view: &ControlView) -> Option<String> {
        let set = || view.setting_value(SHARING_ENDPOINT.name()).ok().flatten();
        let named = self.settings.sharing_endpoint.clone().or_else(set);
        named.map(|endpoint| origin(&endpoint))
    }

    /// The endpoint for a client whose request came with this `host`, over TLS or not.
    pub(crate) fn endpoint(&self, view: &ControlView, host: Option<&str>, secure: bool) -> String {
        let named = self.named_endpoint(view);
        let endpoint = named.or_else(|| written(host?, secure));
        endpoint.unwrap_or_else(|| self.detected_endpoint.load().as_ref().clone())
    }

    /// The endpoint for the client of a request that has no [`crate::Caller`].
    pub fn endpoint_of<B>(&self, view: &ControlView, request: &http::Request<B>) -> String {
        let info = request.extensions().get::<crate::RequestInfo>();
        let host = crate::http::request::address(request);
        self.endpoint(view, host.as_deref(), info.is_some_and(|info| info.secure))
    }

    /// What data-file URLs made now name, in a store of these nodes: nodes, or what the client was told to
    /// reach the store by ([`crate::Caller::endpoint`]). A node alone has no other address.
    pub fn file_endpoints(
        &self,
        view: &ControlView,
        map: &Arc<ClusterMap>,
        shared: String,
    ) -> FileEndpoints {
        let is_direct = SHARING_URLS.get(view) == UrlMode::Direct && map.nodes.len() > 1;
        FileEndpoints { shared, nodes: is_direct.then(|| Arc::clone(map)) }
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
