//! One binary: server and client commands.

#[cfg(feature = "jemalloc")]
mod allocator;
mod changes;
mod cli;
mod help;
mod names;
mod verbs;

use std::process::ExitCode;

fn main() -> ExitCode {
    match lakeport_worker::enter() {
        // A worker with arguments runs a command for the console.
        Ok(true) if std::env::args_os().len() == 1 => {
            lakeport_node::run_worker().map_or(ExitCode::FAILURE, |()| ExitCode::SUCCESS)
        }
        Ok(_) => cli::run(),
        Err(_) => ExitCode::FAILURE,
    }
}
