//! The client commands: what they ask a store for, and how they print it.
//!
//! A command reads its arguments, and uses `lakeport-client` for its requests and its output.

pub mod admin;
pub mod alias;
pub mod apply;
mod catalog;
mod delta_maintenance;
pub mod demo;
mod doctor;
mod erase_deleted;
mod expiry;
mod import;
mod local_time;
pub mod objects;
mod profile_file;
pub mod recipient;
pub mod share;
mod share_maintenance;
mod share_text;
pub mod table;
mod table_access;
mod table_browse;
mod table_path;
mod table_spec;
mod target;
mod token;

pub use lakeport_client::{Advice, ChangeOptions, ClientError, Context, Output, Task, Trust};
pub use lakeport_transfer::migrate;

use lakeport_client::{
    alias_file, alias_of, api, block_on, block_on_all_cpus, change, confirm, error, output, s3,
    store,
};
use lakeport_transfer::mirror;

/// Runs a command to its end or to Ctrl-C, prints its error, and returns the exit code.
pub fn run(out: Output, command: Task<'_>) -> u8 {
    let done = block_on(async {
        tokio::select! {
            // A command that handles Ctrl-C itself sees it first.
            biased;
            done = command => done,
            _ = tokio::signal::ctrl_c() => Err(ClientError::Interrupted),
        }
    });
    let done = match done {
        Err(ClientError::Planned(plan)) => change::print_plan(&plan, out),
        done => done,
    };
    match done {
        Ok(()) => 0,
        Err(error) => {
            out.error(&error);
            error.exit_code()
        }
    }
}
