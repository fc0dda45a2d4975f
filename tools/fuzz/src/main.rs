//! Runs the target named by `LAKEPORT_FUZZ_TARGET`, after writing its seeds to the folder `LAKEPORT_FUZZ_CORPUS`.
#![no_main]

use lakeport_fuzz::{TARGETS, Target};
use std::path::Path;
use std::sync::LazyLock;

static TARGET: LazyLock<&Target> = LazyLock::new(|| {
    let name = std::env::var("LAKEPORT_FUZZ_TARGET").unwrap_or_default();
    let found = TARGETS.iter().find(|target| target.name == name);
    found.unwrap_or_else(|| {
        let names = TARGETS.map(|target| target.name).join(", ");
        panic!("unknown fuzz target '{name}': use one of {names}")
    })
});

fn write_seeds() {
    let Some(corpus) = std::env::var_os("LAKEPORT_FUZZ_CORPUS") else {
        return;
    };
    for (n, seed) in (TARGET.seeds)().iter().enumerate() {
        let path = Path::new(&corpus).join(format!("seed-{n}"));
        std::fs::write(path, seed).expect("the corpus folder is writable");
    }
}

libfuzzer_sys::fuzz_target!(init: write_seeds(), |input: &[u8]| {
    (TARGET.run)(input);
});
