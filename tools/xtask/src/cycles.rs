//! Finds cycles among the modules of a crate.
//!
//! A module uses a sibling if it, or a module inside it, names an item of that sibling, directly or through a `use` of their
//! parent. A module and its parent count as one, and tests don't count.

use proc_macro2::{Delimiter, TokenStream, TokenTree};
use std::collections::{BTreeMap, BTreeSet};

/// The names from a crate's root down to a module or an item.
pub(crate) type ItemPath = Vec<String>;

/// Returns one cycle among these modules, as a list of names that ends with its first one.
pub(crate) fn find(modules: &BTreeMap<ItemPath, TokenStream>) -> Option<Vec<String>> {
    let mut named = BTreeMap::new();
    for (module, source) in modules {
        let mut paths = Vec::new();
        collect_paths(source.clone(), &mut paths);
        let absolute = paths.into_iter().filter_map(|path| absolute(module, &path, modules));
        named.insert(module.clone(), Vec::from_iter(absolute));
    }
    let mut edges = BTreeMap::<String, BTreeSet<String>>::new();
    for (module, paths) in &named {
        for path in paths {
            let target = follow_import(path, &named);
            let depth = module.iter().zip(target).take_while(|(a, b)| a == b).count();
            if depth < module.len().min(target.len()) {
                let from = module[..=depth].join("::");
                edges.entry(from).or_default().insert(target[..=depth].join("::"));
            }
        }
    }
    let mut finished = BTreeSet::new();
    edges.keys().find_map(|start| visit(start, &edges, &mut Vec::new(), &mut finished))
}

/// Collects the paths of several segments, outside test modules. Each branch of a `use` tree is a path of its own.
fn collect_paths(source: TokenStream, paths: &mut Vec<ItemPath>) {
    let mut path = ItemPath::new();
    let mut n_colons = 0;
    let mut is_test_module = false;
    let mut previous = String::new();
    for token in source {
        match &token {
            TokenTree::Punct(punct) if punct.as_char() == ':' => {
                n_colons += 1;
                continue;
            }
            TokenTree::Ident(name) if n_colons == 2 => path.push(name.to_string()),
            TokenTree::Group(tree) if n_colons == 2 && tree.delimiter() == Delimiter::Brace => {
                add_branches(&std::mem::take(&mut path), tree.stream(), paths);
            }
            _ => {
                paths.extend(Some(std::mem::take(&mut path)).filter(|path| path.len() > 1));
                match &token {
                    TokenTree::Group(group) if !is_test_module => {
                        collect_paths(group.stream(), paths);
                    }
                    TokenTree::Ident(name) => path.push(name.to_string()),
                    _ => {}
                }
            }
        }
        let word = path.last().cloned().unwrap_or_default();
        is_test_module = previous == "mod" && word == "tests";
        previous = word;
        n_colons = 0;
    }
    paths.extend(Some(path).filter(|path| path.len() > 1));
}

/// Adds the paths in the braces of a `use` tree.
fn add_branches(prefix: &[String], tree: TokenStream, paths: &mut Vec<ItemPath>) {
    let tokens = Vec::from_iter(tree);
    let is_comma = |token: &TokenTree| matches!(token, TokenTree::Punct(p) if p.as_char() == ',');
    for branch in tokens.split(is_comma).filter(|branch| !branch.is_empty()) {
        let mut path = prefix.to_vec();
        for token in branch {
            match token {
                TokenTree::Ident(name) if name == "as" => break,
                TokenTree::Ident(name) if name != "self" => path.push(name.to_string()),
                TokenTree::Group(inner) => add_branches(&path, inner.stream(), paths),
                _ => {}
            }
        }
        paths.push(path);
    }
}

/// Resolves a path that is written in a module. Returns `None` if it leads out of the crate.
fn absolute(
    module: &[String],
    path: &[String],
    modules: &BTreeMap<ItemPath, TokenStream>,
) -> Option<ItemPath> {
    let n_supers = path.iter().take_while(|name| *name == "super").count();
    match path.first()?.as_str() {
        "crate" => Some(path[1..].to_vec()),
        "self" => Some([module, &path[1..]].concat()),
        "super" => {
            Some([&module[..module.len().checked_sub(n_supers)?], &path[n_supers..]].concat())
        }
        _ => modules.contains_key(&[module, &path[..1]].concat()).then(|| [module, path].concat()),
    }
}

/// Replaces a path by that of its item's origin, if the module that it leads into only imports the item.
fn follow_import<'a>(
    path: &'a ItemPath,
    named: &'a BTreeMap<ItemPath, Vec<ItemPath>>,
) -> &'a ItemPath {
    let depth = (0..=path.len()).rev().find(|depth| named.contains_key(&path[..*depth]));
    let imported = depth.and_then(|depth| {
        let item = path.get(depth)?;
        named[&path[..depth]].iter().find(|origin| origin.last() == Some(item))
    });
    imported.unwrap_or(path)
}

fn visit<'a>(
    module: &'a str,
    edges: &'a BTreeMap<String, BTreeSet<String>>,
    stack: &mut Vec<&'a str>,
    finished: &mut BTreeSet<&'a str>,
) -> Option<Vec<String>> {
    if let Some(start) = stack.iter().position(|open| *open == module) {
        return Some(stack[start..].iter().chain([&module]).map(|&name| name.to_owned()).collect());
    }
    if finished.contains(module) {
        return None;
    }
    stack.push(module);
    let mut used = edges.get(module).into_iter().flatten();
    let cycle = used.find_map(|next| visit(next, edges, stack, finished));
    stack.pop();
    finished.insert(module);
    cycle
}

#[cfg(test)]
mod tests {
    use super::*;

    fn cycle(sources: &[(&str, &str)]) -> Option<String> {
        let modules = sources.iter().map(|(name, source)| {
            (name.split_terminator('/').map(str::to_owned).collect(), source.parse().unwrap())
        });
        find(&modules.collect()).map(|names| names.join(" "))
    }

    #[test]
    fn a_cycle_is_found_however_its_paths_are_written() {
        for back in [
            "use crate::a::A;",
            "use super::{c, a::{self, A}};",
            "use crate::A;",
            "fn f() { crate::a::g() }",
        ] {
            let sources = [("", "pub use a::A;"), ("a", "use crate::b::B;"), ("b", back)];
            assert_eq!(cycle(&sources).as_deref(), Some("a b a"), "{back}");
        }
    }

    #[test]
    fn a_module_counts_for_its_parent_and_among_its_siblings() {
        let outer = [("a", ""), ("a/x", "use crate::b::B;"), ("b", "use crate::a::A;")];
        assert_eq!(cycle(&outer).as_deref(), Some("a b a"));
        let inner = [("a", ""), ("a/x", "use super::y::Y;"), ("a/y", "use crate::a::x::X;")];
        assert_eq!(cycle(&inner).as_deref(), Some("a::x a::y a::x"));
    }

    #[test]
    fn parents_tests_and_comments_make_no_cycle() {
        let sources = [
            ("a", "use x::X; use crate::b::B;"),
            ("a/x", "use super::A;"),
            ("b", "/// See [`crate::a::A`].\npub(crate) struct B; mod tests { use crate::a::A; }"),
        ];
        assert_eq!(cycle(&sources), None);
    }
}
