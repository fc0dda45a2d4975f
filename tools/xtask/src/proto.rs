//! Generates the Rust types of messages from `proto/`, without a protoc on the machine. With
//! `--check` it changes nothing and fails when the committed code is not what it would write.

use anyhow::{Context, Result, bail};
use protox::prost_reflect::prost_types::FileDescriptorSet;
use protox::prost_reflect::prost_types::field_descriptor_proto::{Label, Type};
use std::path::{Path, PathBuf};

/// Large fields of replication's messages, which would otherwise enlarge every future that holds one.
const BOXED: &[&str] = &[
    "Request.call.rows",
    "Request.call.save",
    "Request.call.put_bucket",
    "Request.call.swap_timeline",
    "Request.call.past",
    "Request.call.resume",
    "Response.timeline",
    "Response.past",
    "PastRequest.ask.read",
    "Event.change",
];

/// The root of the workspace, wherever the task was started.
pub(crate) fn root() -> PathBuf {
    // Asked at run time: several clones may share one target folder, and the path compiled in may be
    // another clone's.
    let manifest = std::env::var_os("CARGO_MANIFEST_DIR");
    let manifest = manifest.map_or_else(|| env!("CARGO_MANIFEST_DIR").into(), PathBuf::from);
    manifest.join("../..")
}

pub(crate) fn run(check: bool) -> Result<()> {
    generate(compile("")?, prost_build::Config::new(), "crates/base/proto", check)?;

    // Only replication uses these messages, and it defines methods on them.
    let mut config = prost_build::Config::new();
    config
        .extern_path(".lakeport.control.v1", "::lakeport_proto::control")
        .extern_path(".lakeport.index.v1", "::lakeport_proto::index")
        .type_attribute("Subject", "#[derive(PartialOrd, Ord)]");
    for field in BOXED {
        config.boxed(field);
    }
    let mut descriptors = compile("replication")?;
    require_messages(&mut descriptors);
    generate(descriptors, config, "crates/services/replication", check)
}

fn compile(folder: &str) -> Result<FileDescriptorSet> {
    let proto = root().join("proto");
    let folder = proto.join(folder);
    let files = names(&folder)?.into_iter().filter(|name| name.ends_with(".proto"));
    protox::compile(files.map(|name| folder.join(name)), [proto])
        .context("proto files do not compile")
}

/// Makes message fields without `optional` always present, which proto3 can't express.
fn require_messages(descriptors: &mut FileDescriptorSet) {
    let messages = descriptors.file.iter_mut().flat_map(|file| &mut file.message_type);
    for field in messages.flat_map(|message| &mut message.field) {
        // An `optional` field is described as a oneof with one member.
        let is_plain = field.label() == Label::Optional && field.oneof_index.is_none();
        if is_plain && field.r#type() == Type::Message {
            field.set_label(Label::Required);
        }
    }
}

fn generate(
    descriptors: FileDescriptorSet,
    mut config: prost_build::Config,
    krate: &str,
    check: bool,
) -> Result<()> {
    let out = root().join(krate).join("src/generated");
    let fresh = std::env::temp_dir().join(format!("lakeport-proto-{}", std::process::id()));
    std::fs::create_dir_all(&fresh)?;
    config.bytes(["."]).btree_map(["."]).out_dir(&fresh);
    let made = config
        .compile_fds(descriptors)
        .map_err(anyhow::Error::from)
        .and_then(|()| if check { compare(&fresh, &out) } else { copy(&fresh, &out) });
    std::fs::remove_dir_all(&fresh)?;
    made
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
