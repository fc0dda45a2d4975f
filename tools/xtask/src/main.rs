//! House rules and generated code: `cargo xtask tidy`, `cargo xtask proto`.

mod cycles;
mod proto;
mod style;
mod tidy;

fn main() -> anyhow::Result<()> {
    match std::env::args().nth(1).as_deref() {
        Some("tidy") => tidy::run(),
        Some("proto") => proto::run(std::env::args().nth(2).as_deref() == Some("--check")),
        _ => anyhow::bail!("usage: cargo xtask tidy | proto [--check]"),
    }
}
