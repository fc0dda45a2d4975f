//! The optional public listener, which serves only recipients of shares.

use crate::address;
use crate::args::ServerArgs;
use crate::listener::{ApiListener, load_tls};
use anyhow::{Context, Result, bail};
use clap::Args;
use futures::FutureExt;
use http::HeaderValue;
use lakeport_admin_api::{PASSED_THROUGH, PUBLIC_LISTENER_HEADER};
use lakeport_env::{Clock, Randomness};
use lakeport_gateway::{Dispatch, ListenerKind, ListenerSettings, PassedThrough, TlsReloader};
use lakeport_http::is_plaintext_off_loopback;
use lakeport_jobs::{JobSet, Runner};
use reqwest::Url;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;

#[derive(Args, Clone, Debug, Default)]
#[command(next_help_heading = "Public listener")]
pub(crate) struct PublicArgs {
    /// Listen address for recipients of shares, such as :9443. It accepts no other credentials, so it is the one port to
    /// open to partners. Off loopback it needs a certificate, or serves only --trusted-proxies (default: off)
    #[arg(long, env = "LAKEPORT_PUBLIC_ADDRESS", value_name = "HOST:PORT")]
    public_address: Option<String>,
    /// Directory with public.crt and private.key for that listener (default: those of --certs-dir)
    #[arg(
        long,
        env = "LAKEPORT_PUBLIC_CERTS_DIR",
        value_name = "DIR",
        requires = "public_address"
    )]
    public_certs_dir: Option<PathBuf>,
}

impl PublicArgs {
    pub(crate) fn address(&self) -> Option<&str> {
        self.public_address.as_deref().filter(|text| !matches!(*text, "" | "off"))
    }
}

pub(crate) struct PublicListener {
    /// With the address that it is bound to.
    pub(crate) url: Url,
    listener: ApiListener,
    /// `None` if it has no certificate of its own.
    tls: Option<Arc<TlsReloader>>,
}

impl PublicListener {
    /// Responds with 503 until [`Self::hand_over`]. `settings` and `api_tls` are those of the API listener.
    pub(crate) fn open(
        args: &ServerArgs,
        settings: &ListenerSettings,
        api_tls: Option<&Arc<TlsReloader>>,
        clock: &Arc<dyn Clock>,
        random: &Arc<dyn Randomness>,
        runner: &Runner,
    ) -> Result<Option<Self>> {
        let Some(address) = args.public.address() else {
            return Ok(None);
        };
        let address = address::parse(address).context("--public-address")?;
        let kind = ListenerKind::Public;
        let own_tls = load_tls(args.public.public_certs_dir.as_deref(), kind, clock)?;
        let tls = own_tls.as_ref().or(api_tls);
        let scheme = if tls.is_some() { "https" } else { "http" };
        let url_of = |address: SocketAddr| Url::parse(&format!("{scheme}://{address}"));
        let serves_only_proxies = is_plaintext_off_loopback(&url_of(address)?);
        if serves_only_proxies && args.trusted_proxies.is_empty() {
            bail!(
                "the public listener on {address} has no TLS, so recipients' tokens and data would cross the network in \
                 plaintext\n  fix: pass --public-certs-dir, or terminate TLS at a load balancer and name it in \
                 --trusted-proxies, or listen on a loopback address"
            );
        }
        let connections_max = args.budgets().public_connections;
        let settings =
            ListenerSettings { connections_max, kind, serves_only_proxies, ..settings.clone() };
        let listener = ApiListener::bind(address, &settings, tls, random)?;
        let listener = ApiListener::open(listener, None, runner)?;
        let url = url_of(listener.address)?;
        tracing::info!(%url, max_connections = connections_max, serves_only_proxies, "listening for recipients");
        Ok(Some(Self { url, listener, tls: own_tls }))
    }

    /// Starts passing requests to the APIs.
    pub(crate) fn hand_over(&self, apis: Dispatch, jobs: &mut JobSet) {
        if let Some(tls) = &self.tls {
            tls.watch(jobs);
        }
        self.listener.hand_over(Arc::new(move |request| {
            let is_passed_through = request.extensions().get::<PassedThrough>().is_some();
            let mark = if is_passed_through { PASSED_THROUGH } else { "true" };
            Box::pin(apis(request).map(move |mut response| {
                response
                    .headers_mut()
                    .insert(PUBLIC_LISTENER_HEADER, HeaderValue::from_static(mark));
                response
            }))
        }));
    }

    /// How a client on this machine reaches it.
    pub(crate) fn endpoint(&self) -> String {
        address::endpoint(self.listener.address, self.url.scheme() == "https")
    }

    pub(crate) async fn close(self) {
        self.listener.close().await;
    }
}
