//! A Lakeport node: bootstrap, membership, drives, and the wiring of storage, metadata and the APIs.
//!
//! [`run`] is `lakeport server`, and [`recover`] is `lakeport recover`.

mod address;
mod apis;
mod args;
mod attach;
mod audit;
mod auto_rebuild;
mod backup;
mod banner;
mod bootstrap;
mod bootstrapped;
mod budgets;
mod cluster;
mod console;
mod damage_watch;
mod drive_set;
mod drive_watch;
mod endpoint_certificate;
mod expand;
mod hardware;
mod health;
mod health_cache;
mod held;
mod job_health;
mod kms;
mod layout;
mod leave;
mod lifecycle;
mod listener;
mod local_copies;
mod machine;
mod meta;
mod metrics;
mod minio_environment;
mod new_store;
mod notify;
mod private;
mod public;
mod ranges;
mod recover;
mod recovery_window;
mod replace;
mod restore;
mod sealing;
mod secrets;
mod service;
mod setup;
mod space;
mod start;
mod store;
mod suggestions;
mod survey;
mod usage;
mod version;
mod watchdog;
mod workers;
mod zone;

pub use args::ServerArgs;
pub use leave::{code_of, leave};
pub use recover::{RecoverArgs, recover};
pub use restore::LocalRestorer;
pub use start::run;
pub use workers::run_worker;

fn state_name(state: lakeport_proto::control::DriveState) -> &'static str {
    use lakeport_proto::control::DriveState as State;
    match state {
        State::DriveOk => "ok",
        State::DriveDown => "down",
        State::DriveFailed => "failed",
        State::DriveDraining => "draining",
        State::DriveReplaced => "replaced",
        State::DriveRemoved => "removed",
        State::Unspecified => "unknown",
    }
}
