//! Asks for a yes before something is done that can't be undone.

use crate::error::ClientError;
use crate::output::printable;
use std::io::{IsTerminal, Write};

/// Asks for a yes. Where nobody can answer it must be given in the command, by `flag`.
pub(crate) async fn confirm(question: &str, flag: &str) -> Result<(), ClientError> {
    let unconfirmed = |what: &str| {
        let remedy = format!("pass {flag} to skip the confirmation prompt");
        Err(ClientError::usage(format!("{what}: nothing was done"), remedy))
    };
    if !std::io::stdin().is_terminal() {
        return unconfirmed("confirmation is required, but standard input is not a terminal");
    }
    // Nowhere is left to ask when stderr is gone; the answer is then no.
    let _ = write!(std::io::stderr(), "{} [y/N] ", printable(question));
    let (answer, answered) = tokio::sync::oneshot::channel();
    // On a thread of its own, so that Ctrl-C still ends the command.
    std::thread::spawn(move || {
        let mut line = String::new();
        let _ = std::io::stdin().read_line(&mut line);
        let _ = answer.send(line);
    });
    let line = answered.await.unwrap_or_default();
    match line.trim().to_lowercase().as_str() {
        "y" | "yes" => Ok(()),
        _ => unconfirmed("not confirmed"),
    }
}
