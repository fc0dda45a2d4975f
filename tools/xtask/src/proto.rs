//! Generates `crates/base/proto/src/generated` from `proto/`, without a protoc on the machine. With
//! `--check` it changes nothing and fails when the committed code is not what it would write.

use anyhow::{Context, Result, bail};
use std::path::{Path, PathBuf};

/// The root of the workspace, wherever the task was started.
pub(crate) fn root() -> PathBuf {
    // Asked at run time: several clones may share one target folder, and the path compiled in may be
    // another clone's.
    let manifest = std::env::var_os("CARGO_MANIFEST_DIR");
    let manifest = manifest.map_or_else(|| env!("CARGO_MANIFEST_DIR").into(), PathBuf::from);
    manifest.join("../..")
}

pub(crate) fn run(check: bool) -> Result<()> {
    let root = root();
    let (proto, out) = (root.join("proto"), root.join("crates/base/proto/src/generated"));
    let fresh = std::env::temp_dir().join(format!("lakeport-proto-{}", std::process::id()));
    std::fs::create_dir_all(&fresh)?;
    let made = generate(&proto, &fresh)
        .and_then(|()| if check { compare(&fresh, &out) } else { copy(&fresh, &out) });
    std::fs::remove_dir_all(&fresh)?;
    made
}

fn generate(proto: &Path, out: &Path) -> Result<()> {
    let mut files: Vec<PathBuf> =
        std::fs::read_dir(proto)?.map(|entry| entry.map(|e| e.path())).collect::<Result<_, _>>()?;
    files.retain(|path| path.extension().is_some_and(|e| e == "proto"));
    files.sort();
    let descriptors = protox::compile(&files, [proto]).context("proto files do not compile")?;
    prost_build::Config::new()
        .bytes(["."])
        .btree_map(["."])
        .out_dir(out)
        .compile_fds(descriptors)?;
    Ok(())
}

fn names(dir: &Path) -> Result<Vec<String>> {
    let mut names = Vec::new();
    for entry in std::fs::read_dir(dir)? {
        names.push(entry?.file_name().to_string_lossy().into_owned());
    }
    names.sort();
    Ok(names)
}

fn copy(from: &Path, to: &Path) -> Result<()> {
    std::fs::create_dir_all(to)?;
    for name in names(from)? {
        std::fs::copy(from.join(&name), to.join(&name))?;
    }
    Ok(())
}

fn compare(fresh: &Path, committed: &Path) -> Result<()> {
    for name in names(fresh)? {
        let same = std::fs::read(fresh.join(&name))?
            == std::fs::read(committed.join(&name)).unwrap_or_default();
        if !same {
            bail!("{name} is stale: run `cargo xtask proto` and commit the result");
        }
    }
    Ok(())
}
