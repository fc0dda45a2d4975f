//! The console's port. Whatever goes wrong with it, the node starts.

use crate::address;
use crate::args::ServerArgs;
use clap::Args;
use futures::future::BoxFuture;
use lakeport_console::{Console, ConsoleSettings};
use lakeport_diagnostics::{Advice, Warning};
use lakeport_env::Randomness;
use lakeport_gateway::{
    BucketHosts, Dispatch, Listener, ListenerKind, ListenerSettings, Shutdown, TlsReloader,
    request_host,
};
use lakeport_types::Secret;
use std::net::SocketAddr;
use std::sync::Arc;

const DEFAULT_PORT: u16 = 9001;
/// A browser opens six.
const CONNECTIONS_MAX: usize = 600;
const SECRET_PREFIX: &str = "LAKEPORT_CONSOLE_CLIENT_SECRET_";

#[derive(Args, Clone, Debug, Default)]
#[command(next_help_heading = "Console")]
pub(crate) struct ConsoleArgs {
    /// Listen address of the web console, or off. Without a host, that of --address is used (default: :9001)
    #[arg(long, env = "LAKEPORT_CONSOLE_ADDRESS", value_name = "HOST:PORT")]
    console_address: Option<String>,
    /// URL at which browsers reach the console through a load balancer (default: the address of the request)
    #[arg(long, env = "LAKEPORT_CONSOLE_URL", value_name = "URL", value_parser = lakeport_settings::parse::endpoint)]
    console_url: Option<String>,
    /// Scopes that the console requests from OpenID Connect providers
    #[arg(
        long,
        env = "LAKEPORT_CONSOLE_OIDC_SCOPES",
        value_name = "SCOPES",
        default_value = "openid profile email"
    )]
    console_oidc_scopes: String,
}

impl ConsoleArgs {
    pub(crate) fn settings(&self, api_port: u16) -> ConsoleSettings {
        let secrets = std::env::vars_os().filter_map(|(name, value)| {
            let provider = name.to_str()?.strip_prefix(SECRET_PREFIX)?.to_owned();
            Some((provider, Secret::new(value.into_string().ok()?)))
        });
        ConsoleSettings {
            url: self.console_url.clone(),
            api_port,
            oidc_scopes: self.console_oidc_scopes.clone(),
            client_secrets: secrets.collect(),
        }
    }

    /// `None` if the console is off.
    fn address(&self, api: SocketAddr) -> anyhow::Result<Option<SocketAddr>> {
        let on_api_host = |port| SocketAddr::new(api.ip(), port);
        Ok(match self.console_address.as_deref() {
            None | Some("") => Some(on_api_host(DEFAULT_PORT)),
            Some("off") => None,
            Some(text) if text.starts_with(':') => Some(on_api_host(address::parse(text)?.port())),
            Some(text) => Some(address::parse(text)?),
        })
    }
}

/// A bound port of the console.
pub(crate) struct ConsolePort {
    pub(crate) address: SocketAddr,
    listener: Listener,
}

impl ConsolePort {
    /// `None`, with a warning unless the console is off, if there is no port to be had.
    pub(crate) fn bind(
        args: &ServerArgs,
        api: SocketAddr,
        has_default_credentials: bool,
        settings: ListenerSettings,
        tls: Option<Arc<TlsReloader>>,
        random: Arc<dyn Randomness>,
    ) -> Option<Self> {
        let bind = || {
            let Some(mut address) = args.console.address(api)? else {
                return Ok(None);
            };
            if has_default_credentials && api.ip().is_loopback() && !address.ip().is_loopback() {
                let text = "the console listens only on loopback, because the root credentials are the default ones";
                tracing::warn!("{}", Warning::new(Advice::OptionIgnored, text));
                address.set_ip(api.ip());
            }
            let settings = ListenerSettings {
                connections_max: CONNECTIONS_MAX,
                kind: ListenerKind::Console,
                ..settings
            };
            let listener = Listener::bind(address, settings, tls, random);
            let listener =
                listener.map_err(|error| anyhow::anyhow!("can't listen on {address}: {error}"))?;
            anyhow::Ok(Some(Self { address: listener.address()?, listener }))
        };
        bind().unwrap_or_else(|error| {
            tracing::warn!("starting without the console: {error:#}; set --console-address to another port, or to off");
            None
        })
    }

    /// Returns the handler of the main port, which redirects browsers to the console, and the task that serves this one.
    pub(crate) fn serve(
        self,
        console: Arc<Console>,
        apis: Dispatch,
        hosts: BucketHosts,
    ) -> (Dispatch, BoxFuture<'static, ()>) {
        let port = self.address.port();
        let (stop, shutdown) = Shutdown::new();
        let serving =
            self.listener.serve(Arc::clone(&console).into_dispatch(Arc::clone(&apis)), shutdown);
        let main: Dispatch = Arc::new(move |request| {
            let redirect = console.redirect(&request, port).filter(|_| {
                request_host(&request).is_some_and(|host| hosts.bucket(host).is_none())
            });
            match redirect {
                Some(response) => Box::pin(std::future::ready(response)),
                None => apis(request),
            }
        });
        let task = async move {
            // The listener ends with its task, and never by this signal.
            let _stop = stop;
            serving.await;
        };
        (main, Box::pin(task))
    }
}
