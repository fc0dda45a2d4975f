//! The house rules that a program can check.
//!
//! - A crate depends on crates of a lower layer only (the layer stands in its manifest).
//! - A crate depends only on its own folder and on those before it in [`FOLDERS`].
//! - The crates in [`ACYCLIC`] have no cycle among their modules.
//! - Every crate is listed in the build configuration for tests.
//! - Every source file begins with a module doc, and none is longer than [`MAX_LINES`].
//! - `unsafe` stands only in the crates that may have it.
//! - Words that mean "later" do not land.
//! - No source uses the forms that [`style`] finds.
//! - Every format page names a golden file that exists.
//! - Every metric is described where operators look for it.
//! - No task is spawned outside the job runner, beyond those in [`SPAWNS`].
//! - The code in [`FAIR`] limits work with the fair queue, and has no semaphore.

use crate::proto::root;
use crate::{cycles, style};
use anyhow::{Context, Result, anyhow, bail};
use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

/// Longest source file, tests included; past it a file is a folder.
const MAX_LINES: usize = 900;
/// Both are layer 0: the APIs to the world speak of moments and ids.
const BESIDE: (&str, &str) = ("lakeport-env", "lakeport-types");
/// The folders that contain crates, lowest first.
const FOLDERS: [&str; 10] = [
    "base", "tables", "metadata", "storage", "access", "apis", "sharing", "services", "app",
    "tools",
];
/// The folder whose crates may have no cycle among their modules.
const ACYCLIC: &str = "crates/sharing";
const FAST_BUILD: &str = ".cargo/fast.toml";
const UNSAFE_CRATES: [&str; 3] = ["uring", "erasure", "checksum"];
/// The places where each crate spawns a task without `lakeport_jobs`. Each such task ends with a request, a connection
/// or one piece of work. Crates that aren't listed have none.
const SPAWNS: &[(&str, usize)] = &[
    ("admin", 1),
    ("audit", 3),
    ("catalog", 7),
    ("cluster", 10),
    ("console", 2),
    ("drive", 8),
    ("files", 4),
    ("gateway", 5),
    ("heal", 5),
    ("iceberg", 2),
    ("kv", 7),
    ("node", 9),
    ("object", 13),
    ("replication", 3),
    ("rpc", 11),
    ("shard", 1),
    ("table-import", 1),
    ("table-read", 4),
    ("table-write", 1),
    ("uring", 2),
    ("worker", 1),
];
/// The code that serves recipients. A semaphore is first come, first served, so one recipient could block all others.
const FAIR: [&str; 5] = [
    "crates/sharing/",
    "crates/access/gateway/src/limits/",
    "crates/access/gateway/src/files/",
    "crates/app/admin/src/recipients/",
    "crates/tables/table-read/src/kernel/",
];
/// The runner itself, and crates that are no part of a server.
const MAY_SPAWN: [&str; 7] = ["jobs", "cli", "client", "transfer", "env", "sim", "xtask"];

pub(crate) fn run() -> Result<()> {
    let root = root();
    let crates = crate_folders(&root)?;
    let mut faults = check_layers(&root, &crates)?;
    for folder in &crates {
        for file in sources(folder)? {
            check_source(&root, &folder_name(folder), &file, &mut faults)?;
        }
    }
    for folder in crates.iter().chain([&root.join("benches")]) {
        for file in sources(folder)? {
            check_style(&root, &file, &mut faults)?;
        }
    }
    for folder in crates.iter().filter(|folder| folder.starts_with(root.join(ACYCLIC))) {
        check_cycles(folder, &mut faults)?;
    }
    check_formats(&root, &mut faults)?;
    check_metrics(&root, &mut faults)?;
    check_spawns(&crates, &mut faults)?;
    for fault in &faults {
        eprintln!("tidy: {fault}");
    }
    if !faults.is_empty() {
        bail!("{} faults", faults.len());
    }
    println!("tidy: all rules hold");
    Ok(())
}

struct Manifest {
    name: String,
    layer: i64,
    /// An index into [`FOLDERS`].
    folder: usize,
    ours: Vec<String>,
}

/// The workspace members: `crates/GROUP/NAME` and `tools/NAME`.
fn crate_folders(root: &Path) -> Result<Vec<PathBuf>> {
    let entries = |folder: &Path| -> Result<Vec<PathBuf>> {
        std::fs::read_dir(folder)?.map(|entry| Ok(entry?.path())).collect()
    };
    let mut folders = entries(&root.join("tools"))?;
    for group in entries(&root.join("crates"))? {
        folders.extend(entries(&group)?);
    }
    folders.retain(|folder| folder.join("Cargo.toml").exists());
    folders.sort();
    Ok(folders)
}

fn folder_name(folder: &Path) -> String {
    folder.file_name().unwrap_or_default().display().to_string()
}

fn check_layers(root: &Path, crates: &[PathBuf]) -> Result<Vec<String>> {
    let manifests = crates.iter().map(|folder| read_manifest(&folder.join("Cargo.toml")));
    let manifests = manifests.collect::<Result<Vec<_>>>()?;
    let by_name: BTreeMap<&str, &Manifest> =
        manifests.iter().map(|m| (m.name.as_str(), m)).collect();
    let mut faults = Vec::new();
    let fast = std::fs::read_to_string(root.join(FAST_BUILD))?;
    for m in &manifests {
        if m.name != "lakeport-xtask" && !fast.contains(&format!("\n{} = ", m.name)) {
            faults.push(format!("{FAST_BUILD} lacks {}", m.name));
        }
        for dep in &m.ours {
            match by_name.get(dep.as_str()) {
                Some(used) if used.folder > m.folder => faults.push(format!(
                    "{} (in {}) depends on {dep} (in {}): move one, so that folders point downward",
                    m.name, FOLDERS[m.folder], FOLDERS[used.folder]
                )),
                Some(used) if used.layer < m.layer => {}
                Some(_) if (m.name.as_str(), dep.as_str()) == BESIDE => {}
                Some(used) => faults.push(format!(
                    "{} (layer {}) depends on {dep} (layer {}): crates point downward",
                    m.name, m.layer, used.layer
                )),
                None => faults.push(format!("{} depends on {dep}, which is not here", m.name)),
            }
        }
    }
    Ok(faults)
}

fn read_manifest(path: &Path) -> Result<Manifest> {
    let text = std::fs::read_to_string(path)?;
    let toml: toml::Table = text.parse().with_context(|| path.display().to_string())?;
    let package = toml.get("package").and_then(|p| p.as_table()).context("no [package]")?;
    let name = package.get("name").and_then(|n| n.as_str()).context("no name")?;
    let layer = package
        .get("metadata")
        .and_then(|m| m.get("lakeport"))
        .and_then(|l| l.get("layer"))
        .and_then(toml::Value::as_integer)
        .with_context(|| format!("{name} names no layer"))?;
    let ours = toml
        .get("dependencies")
        .and_then(|d| d.as_table())
        .map(|d| d.keys().filter(|k| k.starts_with("lakeport-")).cloned().collect())
        .unwrap_or_default();
    let parent = path.ancestors().nth(2).map(folder_name).unwrap_or_default();
    let folder = FOLDERS
        .iter()
        .position(|known| *known == parent)
        .with_context(|| format!("{name} is in {parent}, which is not one of {FOLDERS:?}"))?;
    Ok(Manifest { name: name.to_owned(), layer, folder, ours })
}

fn sources(dir: &Path) -> Result<Vec<PathBuf>> {
    let mut found = Vec::new();
    for entry in std::fs::read_dir(dir)? {
        let path = entry?.path();
        if path.is_dir() {
            if !path.ends_with("generated") && !path.ends_with("benches/target") {
                found.extend(sources(&path)?);
            }
        } else if path.extension().is_some_and(|e| e == "rs") {
            found.push(path);
        }
    }
    found.sort();
    Ok(found)
}

fn check_source(root: &Path, krate: &str, path: &Path, faults: &mut Vec<String>) -> Result<()> {
    let text = std::fs::read_to_string(path)?;
    let name = path.strip_prefix(root).unwrap_or(path).display().to_string();
    let n_lines = text.lines().count();
    if n_lines > MAX_LINES {
        faults.push(format!("{name} has {n_lines} lines, more than {MAX_LINES}: is it a folder?"));
    }
    let is_test = name.contains("/tests/") || name.ends_with("tests.rs");
    let is_entry =
        name.ends_with("/lib.rs") || name.ends_with("/main.rs") || name.ends_with("/mod.rs");
    if is_entry && !is_test && !text.starts_with("//!") {
        faults.push(format!("{name} does not begin with a module doc"));
    }
    if krate == "xtask" {
        return Ok(());
    }
    let must_be_fair = !is_test && FAIR.iter().any(|folder| name.starts_with(folder));
    for (number, line) in text.lines().enumerate() {
        let code = line.split("//").next().unwrap_or_default();
        let at = format!("{name}:{}", number + 1);
        if code.contains("unsafe ") && !UNSAFE_CRATES.contains(&krate) {
            faults.push(format!("{at}: unsafe lives in {UNSAFE_CRATES:?} only"));
        }
        if must_be_fair && code.contains("Semaphore") {
            faults.push(format!("{at}: use lakeport_fair_queue::FairQueue instead of a semaphore"));
        }
        for word in ["todo!(", "unimplemented!(", "#[ignore", "FIXME", "XXX", "thread::sleep"] {
            if line.contains(word) {
                faults.push(format!("{at}: {word} does not land"));
            }
        }
    }
    Ok(())
}

fn check_style(root: &Path, path: &Path, faults: &mut Vec<String>) -> Result<()> {
    let name = path.strip_prefix(root).unwrap_or(path).display();
    let findings = style::check(&std::fs::read_to_string(path)?);
    for finding in findings.map_err(|error| anyhow!("{name}: {error}"))? {
        faults.push(format!("{name}:{}: {}", finding.line, finding.remedy));
    }
    Ok(())
}

fn check_cycles(folder: &Path, faults: &mut Vec<String>) -> Result<()> {
    let src = folder.join("src");
    let mut modules = BTreeMap::new();
    for file in sources(&src)? {
        let path = file.strip_prefix(&src)?.with_extension("");
        let mut module: cycles::ItemPath =
            path.iter().map(|name| name.display().to_string()).collect();
        module.pop_if(|name| *name == "lib" || *name == "mod");
        if !module.iter().any(|name| name == "tests") {
            let tokens = std::fs::read_to_string(&file)?.parse::<proc_macro2::TokenStream>();
            modules.insert(module, tokens.map_err(|error| anyhow!("{}: {error}", file.display()))?);
        }
    }
    if let Some(cycle) = cycles::find(&modules) {
        faults.push(format!("the crate {} has a cycle among its modules, {}: move what they share into a module below them", folder_name(folder), cycle.join(" -> ")));
    }
    Ok(())
}

fn check_formats(root: &Path, faults: &mut Vec<String>) -> Result<()> {
    for entry in std::fs::read_dir(root.join("docs/internals/formats"))? {
        let path = entry?.path();
        let text = std::fs::read_to_string(&path)?;
        let goldens: Vec<&str> = text
            .split('`')
            .filter(|word| word.starts_with("crates/") && word.contains("/tests/data/"))
            .collect();
        let name = path.file_name().unwrap_or_default().to_string_lossy().into_owned();
        if goldens.is_empty() {
            faults.push(format!(
                "docs/internals/formats/{name} names no golden file (`crates/…/tests/data/…`)"
            ));
        }
        for golden in goldens {
            if !root.join(golden).exists() {
                faults.push(format!(
                    "docs/internals/formats/{name} names {golden}, which does not exist"
                ));
            }
        }
    }
    Ok(())
}

fn check_metrics(root: &Path, faults: &mut Vec<String>) -> Result<()> {
    const PAGE: &str = "docs/operations/metrics.md";
    let page = std::fs::read_to_string(root.join(PAGE))?;
    // One that ends in '_' is the beginning of several.
    let is_metric = |word: &&str| {
        word.starts_with("lakeport_")
            && !word.ends_with('_')
            && word.chars().all(|c| c.is_ascii_lowercase() || c.is_ascii_digit() || c == '_')
    };
    let mut missing = BTreeSet::new();
    for file in sources(&root.join("crates"))? {
        let text = std::fs::read_to_string(&file)?;
        let metrics = text.split('"').filter(is_metric);
        // The series of a histogram are documented under its name.
        let metrics = metrics.map(|name| match name.rsplit_once('_') {
            Some((histogram, "sum" | "count")) if histogram.ends_with("_seconds") => histogram,
            _ => name,
        });
        missing
            .extend(metrics.filter(|name| !page.contains(&format!("`{name}`"))).map(str::to_owned));
    }
    faults.extend(missing.iter().map(|name| format!("{PAGE} lacks {name}")));
    Ok(())
}

fn check_spawns(crates: &[PathBuf], faults: &mut Vec<String>) -> Result<()> {
    for folder in crates {
        let name = folder_name(folder);
        let src = folder.join("src");
        if MAY_SPAWN.contains(&name.as_str()) || !src.exists() {
            continue;
        }
        let mut found = 0;
        for file in sources(&src)? {
            if !file.ends_with("tests.rs") && !file.starts_with(src.join("tests")) {
                found += count_spawns(&std::fs::read_to_string(file)?);
            }
        }
        let allowed = SPAWNS.iter().find(|(listed, _)| *listed == name);
        if found > allowed.map_or(0, |(_, n)| *n) {
            faults.push(format!(
                "the crate {name} spawns tasks in {found} places: start a background task with lakeport_jobs::JobSet, \
                 or raise SPAWNS in {} for one that ends with its request",
                file!()
            ));
        }
    }
    Ok(())
}

/// Uses of `spawn` before a file's tests. A job's is followed by its name, and a thread's by a closure.
fn count_spawns(source: &str) -> usize {
    let code = source.split("#[cfg(test)]\nmod tests {").next().unwrap_or_default();
    let calls = code.split(".spawn(").skip(1).map(str::trim_start);
    let calls = calls.filter(|rest| {
        !["\"", "&format!(", "move |", "|"].iter().any(|start| rest.starts_with(start))
    });
    calls.count() + code.matches("::spawn(").count() + code.matches("::spawn)").count()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tasks_are_counted_but_not_jobs_threads_or_tests() {
        let tasks = "tokio::spawn(run()); set.spawn(\n async {}); all.map(tokio::spawn);";
        let others = "jobs.spawn(\n \"a\", &s, run); builder.spawn(move || ()); spawn_blocking(f);";
        let tests = "#[cfg(test)]\nmod tests { tokio::spawn(f); }";
        assert_eq!(count_spawns(&[tasks, others, tests].concat()), 3);
    }
}
