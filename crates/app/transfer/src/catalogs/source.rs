//! Lists and loads what the source catalog has.

use super::connection::{Connection, SourceArgs, malformed};
use super::selection::Selection;
use lakeport_client::store::{encode, encode_path};
use lakeport_client::{Advice, ClientError, Context};
use percent_encoding::percent_decode_str;
use serde_json::Value;
use std::collections::{BTreeSet, HashSet};

/// More than a store can hold. It also ends a listing that would go on for ever.
const ITEMS_MAX: usize = 2_200_000;
/// Deeper than namespaces of a store can be.
const DEPTH_MAX: usize = 64;
const LIST_VIEWS: &str = "GET /v1/{prefix}/namespaces/{namespace}/views";

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Kind {
    Namespace,
    Table,
    View,
}

impl Kind {
    pub(crate) fn noun(self) -> &'static str {
        match self {
            Self::Namespace => "namespace",
            Self::Table => "table",
            Self::View => "view",
        }
    }
}

/// A namespace, table or view. In their order, a namespace comes before what it holds.
#[derive(PartialEq, Eq, PartialOrd, Ord, derive_more::Display)]
#[display("{} {}", self.kind.noun(), self.dotted())]
pub(crate) struct Item {
    pub(crate) kind: Kind,
    pub(crate) levels: Vec<String>,
    /// `None` for a namespace.
    pub(crate) name: Option<String>,
}

impl Item {
    pub(crate) fn dotted(&self) -> String {
        let parts = self.levels.iter().chain(&self.name).map(String::as_str);
        parts.collect::<Vec<_>>().join(".")
    }

    /// Leaves out the snapshots that no branch or tag names.
    pub(crate) fn load_query(&self) -> &'static [(&'static str, &'static str)] {
        match self.kind {
            Kind::Table => &[("snapshots", "refs")],
            Kind::Namespace | Kind::View => &[],
        }
    }
}

pub(crate) struct Source {
    connection: Connection,
    /// The encoded path of the list of namespaces.
    namespaces: String,
    separator: String,
    /// `None` if it does not declare its endpoints.
    has_views: Option<bool>,
}

impl Source {
    pub(crate) async fn open(args: &SourceArgs, context: &Context) -> Result<Self, ClientError> {
        let connection = Connection::new(args, context)?;
        let query = args.warehouse.as_deref().map(|name| ("warehouse", name));
        let config = connection.get("config", query.as_slice()).await?;
        if !config["defaults"].is_object() && !config["overrides"].is_object() {
            return Err(malformed("/v1/config has no defaults or overrides"));
        }
        let setting = |name: &str| {
            let value = config["overrides"][name].as_str().or(connection.property(name));
            value.or(config["defaults"][name].as_str())
        };
        let separator = percent_decode_str(setting("namespace-separator").unwrap_or("%1F"));
        // Slashes in a prefix separate segments, and what the source has encoded stays so.
        let prefix = setting("prefix").unwrap_or_default();
        let prefix = encode_path(prefix.trim_matches('/')).replace("%25", "%");
        let endpoints = config["endpoints"].as_array().filter(|all| !all.is_empty());
        Ok(Self {
            namespaces: format!("{prefix}/namespaces").trim_start_matches('/').to_owned(),
            separator: separator.decode_utf8_lossy().into_owned(),
            has_views: endpoints.map(|all| all.iter().any(|endpoint| endpoint == LIST_VIEWS)),
            connection,
        })
    }

    pub(crate) fn without_views(self) -> Self {
        Self { has_views: Some(false), ..self }
    }

    fn path_of(&self, levels: &[String]) -> String {
        format!("{}/{}", self.namespaces, encode(&levels.join(&self.separator)))
    }

    pub(crate) async fn load(&self, item: &Item) -> Result<Value, ClientError> {
        let mut path = self.path_of(&item.levels);
        if let Some(name) = &item.name {
            path = format!("{path}/{}s/{}", item.kind.noun(), encode(name));
        }
        self.connection.get(&path, item.load_query()).await
    }

    /// Everything that is selected, in order.
    pub(crate) async fn items(
        &self,
        selection: &Selection,
        context: &Context,
    ) -> Result<Vec<Item>, ClientError> {
        let mut items = BTreeSet::new();
        let mut pending = vec![Vec::new()];
        let mut unsupported = BTreeSet::new();
        while let Some(levels) = pending.pop() {
            for kind in [Kind::Namespace, Kind::Table, Kind::View] {
                let is_optional = match kind {
                    Kind::Namespace => !levels.is_empty(),
                    _ if levels.is_empty() || !selection.has_entries_in(&levels) => continue,
                    Kind::View if self.has_views == Some(false) => continue,
                    Kind::View => self.has_views.is_none(),
                    Kind::Table => false,
                };
                let children = match self.children(&levels, kind).await {
                    Err(error @ ClientError::Refused { status: 400 | 404..=406 | 501, .. })
                        if is_optional =>
                    {
                        if unsupported.insert(kind) {
                            let noun = kind.noun();
                            context.out.warn(
                                Advice::SourceUnsupported,
                                format!("the source lists no {noun}s inside namespaces: {error}"),
                            );
                        }
                        continue;
                    }
                    children => children?,
                };
                for item in children.into_iter().filter(|item| selection.includes(item)) {
                    let levels = item.levels.clone();
                    if items.insert(item) && kind == Kind::Namespace {
                        pending.push(levels);
                    }
                }
            }
            if items.len() > ITEMS_MAX || levels.len() > DEPTH_MAX {
                return Err(malformed("it lists more than a store can hold"));
            }
        }
        Ok(items.into_iter().collect())
    }

    async fn children(&self, levels: &[String], kind: Kind) -> Result<Vec<Item>, ClientError> {
        let mut items = Vec::new();
        if kind == Kind::Namespace {
            let parent = levels.join(&self.separator);
            let parent = (!levels.is_empty()).then_some(("parent", parent.as_str()));
            for listed in self.list(&self.namespaces, parent, "namespaces").await? {
                let levels: Vec<String> = serde_json::from_value(listed)
                    .map_err(|_| malformed("a namespace is not a list of names"))?;
                // Some catalogs list nested namespaces without their parents.
                for depth in 1..=levels.len().min(DEPTH_MAX + 1) {
                    items.push(Item { kind, levels: levels[..depth].to_vec(), name: None });
                }
            }
            return Ok(items);
        }
        let path = format!("{}/{}s", self.path_of(levels), kind.noun());
        for listed in self.list(&path, None, "identifiers").await? {
            let name =
                listed["name"].as_str().ok_or_else(|| malformed("an identifier has no name"))?;
            items.push(Item { kind, levels: levels.to_vec(), name: Some(name.to_owned()) });
        }
        Ok(items)
    }

    /// All pages of a list.
    async fn list(
        &self,
        path: &str,
        parent: Option<(&str, &str)>,
        field: &str,
    ) -> Result<Vec<Value>, ClientError> {
        let mut all = Vec::new();
        let mut token = String::new();
        let mut seen = HashSet::new();
        loop {
            let paging = (!token.is_empty()).then_some(("pageToken", token.as_str()));
            let query: Vec<_> = paging.into_iter().chain(parent).collect();
            let mut page = self.connection.get(path, &query).await?;
            match page[field].take() {
                Value::Array(items) => all.extend(items),
                Value::Null => {}
                _ => return Err(malformed(&format!("{field} is not a list"))),
            }
            token = match page["next-page-token"].take() {
                Value::String(next) if !next.is_empty() => next,
                Value::String(_) | Value::Null => return Ok(all),
                _ => return Err(malformed("next-page-token is not a string")),
            };
            if !seen.insert(token.clone()) || all.len().max(seen.len()) > ITEMS_MAX {
                return Err(malformed("the pages of a list do not end"));
            }
        }
    }
}
