//! Tells a service manager how far the process is, by systemd's protocol (`sd_notify(3)`).

use std::os::linux::net::SocketAddrExt;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::net::{SocketAddr, UnixDatagram};

/// Requests may come.
pub(crate) const READY: &str = "READY=1";
/// Open requests are coming to their end.
pub(crate) const STOPPING: &str = "STOPPING=1";

/// The process works.
const ALIVE: &str = "WATCHDOG=1";

/// Says that the process works, if somebody would end it otherwise.
pub(crate) fn alive() {
    if std::env::var_os("WATCHDOG_USEC").is_some() {
        notify(ALIVE);
    }
}

/// Says it to whoever started this process and wants to know; else nothing happens.
pub(crate) fn notify(state: &str) {
    let Some(path) = std::env::var_os("NOTIFY_SOCKET") else {
        return;
    };
    let sent = || -> std::io::Result<()> {
        let address = match path.as_bytes().strip_prefix(b"@") {
            Some(name) => SocketAddr::from_abstract_name(name)?,
            None => SocketAddr::from_pathname(&path)?,
        };
        UnixDatagram::unbound()?.send_to_addr(state.as_bytes(), &address)?;
        Ok(())
    };
    if let Err(error) = sent() {
        tracing::warn!(%error, "could not notify the service manager");
    }
}
