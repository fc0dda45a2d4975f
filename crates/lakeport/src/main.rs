//! One binary: server and client commands.

mod cli;
mod help;

/// Gives memory back after a burst: the C library's keeps what each thread of the table engine used
/// at most, which grew by 60 MB with every query of a million files. How soon it is given back
/// stands in `.cargo/config.toml`.
#[global_allocator]
static ALLOCATOR: tikv_jemallocator::Jemalloc = tikv_jemallocator::Jemalloc;

fn main() -> std::process::ExitCode {
    cli::run()
}
