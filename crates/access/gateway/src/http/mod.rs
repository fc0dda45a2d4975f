//! The HTTP server: listener, TLS, proxies, dispatch to the APIs, health and metrics.

pub(crate) mod bucket_hosts;
pub(crate) mod compression;
pub(crate) mod dispatch;
pub(crate) mod drain;
pub(crate) mod endpoints;
pub(crate) mod header_timer;
pub(crate) mod health;
pub(crate) mod http_metrics;
pub(crate) mod lingering;
pub(crate) mod listener;
pub(crate) mod panics;
pub(crate) mod process_metrics;
pub(crate) mod proxy_header;
pub(crate) mod public;
pub(crate) mod request;
pub(crate) mod request_span;
pub(crate) mod revisions;
pub(crate) mod routes;
pub(crate) mod scrape;
pub(crate) mod share_metrics;
pub(crate) mod slow_start;
pub(crate) mod stalled_streams;
pub(crate) mod stream_probe;
pub(crate) mod timeouts;
pub(crate) mod tls;
pub(crate) mod trusted_proxies;
