//! One binary: server and client commands.

#[cfg(feature = "jemalloc")]
mod allocator;
mod changes;
mod cli;
mod help;
mod names;
mod verbs;

fn main() -> std::process::ExitCode {
    cli::run()
}
