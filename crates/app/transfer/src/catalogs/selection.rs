//! Which namespaces, tables and views are migrated. Names are compared in their dotted form.

use super::source::{Item, Kind};
use clap::Args;
use lakeport_client::ClientError;
use lakeport_client::words::read_input;
use std::collections::BTreeSet;

#[derive(Args)]
#[group(multiple = false)]
pub(crate) struct SelectionArgs {
    /// Only these namespaces and those inside them, separated by commas (default: all)
    #[arg(long, value_name = "NAMES", value_delimiter = ',')]
    namespaces: Vec<String>,
    /// Only these tables and views, as NAMESPACE.NAME, separated by commas
    #[arg(long, value_name = "NAMES", value_delimiter = ',')]
    identifiers: Vec<String>,
    /// File with one NAMESPACE.NAME per line, or - for standard input
    #[arg(long, value_name = "FILE")]
    identifiers_from_file: Option<String>,
    /// Regular expressions of `mc table migrate`, which are refused
    #[arg(long, hide = true, alias = "identifiers-regex")]
    tables: Option<String>,
}

#[derive(Clone)]
pub(crate) struct Selection {
    /// Empty selects everything.
    names: BTreeSet<String>,
    are_namespaces: bool,
}

impl Selection {
    pub(crate) fn new(args: &SelectionArgs) -> Result<Self, ClientError> {
        if args.tables.as_ref().is_some_and(|pattern| pattern != ".*") {
            let error = ClientError::refused(
                501,
                "NotImplemented",
                "tables can't be selected by a regular expression",
            );
            return Err(
                error.with_remedy("use --namespaces, --identifiers or --identifiers-from-file")
            );
        }
        let mut names = args.identifiers.clone();
        if let Some(file) = &args.identifiers_from_file {
            let text = read_input(file)?;
            let lines = text.trim_start_matches('\u{feff}').lines().map(str::trim);
            names.extend(
                lines.filter(|line| !line.is_empty() && !line.starts_with('#')).map(str::to_owned),
            );
            if names.is_empty() {
                return Err(ClientError::malformed(file, "it names no table or view"));
            }
        }
        let are_namespaces = names.is_empty();
        let names = names.iter().chain(&args.namespaces);
        let names = names.map(|name| name.trim().trim_end_matches(" [view]").to_owned());
        Ok(Self { names: names.collect(), are_namespaces })
    }

    pub(crate) fn is_everything(&self) -> bool {
        self.names.is_empty()
    }

    /// Whether all that is in a namespace is selected.
    pub(crate) fn covers(&self, levels: &[String]) -> bool {
        let is_named = |depth| self.names.contains(&levels[..depth].join("."));
        self.names.is_empty() || self.are_namespaces && (1..=levels.len()).any(is_named)
    }

    /// Whether a namespace can hold selected tables or views.
    pub(crate) fn has_entries_in(&self, levels: &[String]) -> bool {
        !self.are_namespaces || self.covers(levels)
    }

    /// The namespaces around what is selected are included.
    pub(crate) fn includes(&self, item: &Item) -> bool {
        if self.covers(&item.levels) {
            return true;
        }
        if item.kind != Kind::Namespace {
            return !self.are_namespaces && self.names.contains(&item.dotted());
        }
        let prefix = item.dotted() + ".";
        let next = self.names.range(prefix.clone()..).next();
        next.is_some_and(|name| name.starts_with(&prefix))
    }

    /// The items of a kind that the selection names right inside a namespace, for a source that does not list them.
    pub(crate) fn named_in(&self, levels: &[String], kind: Kind) -> Vec<Item> {
        let prefix: String = levels.iter().flat_map(|level| [level.as_str(), "."]).collect();
        let names = self.names.range(prefix.clone()..).map_while(|name| name.strip_prefix(&prefix));
        let named = names.filter_map(|rest| {
            let part = rest.split('.').next()?;
            let is_namespace = self.are_namespaces || part != rest;
            if is_namespace != (kind == Kind::Namespace) {
                return None;
            }
            let mut item = Item { kind, levels: levels.to_vec(), name: None };
            if is_namespace {
                item.levels.push(part.to_owned());
            } else {
                item.name = Some(part.to_owned());
            }
            Some(item)
        });
        named.collect()
    }

    /// A misspelt name must not look like a finished migration.
    pub(crate) fn check_found(&self, items: &[Item]) -> Result<(), ClientError> {
        let found =
            items.iter().filter(|item| (item.kind == Kind::Namespace) == self.are_namespaces);
        let found: BTreeSet<String> = found.map(Item::dotted).collect();
        let Some(name) = self.names.difference(&found).next() else {
            return Ok(());
        };
        let noun = if self.are_namespaces { "namespace" } else { "table or view" };
        let error =
            ClientError::refused(404, "NotFound", &format!("the source has no {noun} '{name}'"));
        Err(error.with_remedy("--dry-run without a selection lists what it has"))
    }
}
