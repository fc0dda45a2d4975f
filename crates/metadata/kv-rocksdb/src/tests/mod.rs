mod crash;
mod damage;
mod golden;
mod lifecycle;
mod mirror;
mod on_disk;
mod space;
mod store_image;

/// Whether stores are damaged in as many places as the release check has time for.
fn is_long() -> bool {
    std::env::var_os("LAKEPORT_LONG_TESTS").is_some()
}
