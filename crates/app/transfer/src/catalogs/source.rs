//! Lists and loads what the source catalog has.

use super::CONCURRENCY;
use super::connection::{Connection, SourceArgs, malformed};
use super::pointer::{Pointer, canonical};
use super::selection::Selection;
use futures::{StreamExt, TryStreamExt, stream};
use lakeport_client::error::status_of;
use lakeport_client::store::{encode, encode_path};
use lakeport_client::{Advice, ClientError, Context};
use percent_encoding::percent_decode_str;
use reqwest::header::{HeaderMap, HeaderValue};
use serde_json::Value;
use std::collections::{BTreeSet, HashSet};

/// More than a store can hold. It also ends a listing that would go on for ever.
const ITEMS_MAX: usize = 2_200_000;
/// Deeper than namespaces of a store can be.
const DEPTH_MAX: usize = 64;
const LIST_VIEWS: &str = "GET /v1/{prefix}/namespaces/{namespace}/views";
const NAME_TABLES: &str = "check the credentials; if they may not list the whole catalog, name what they may read with --namespaces or \
                           --identifiers";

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
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, derive_more::Display)]
#[display("{} {}", self.kind.noun(), self.dotted())]
pub(crate) struct Item {
    pub(crate) kind: Kind,
    pub(crate) levels: Vec<String>,
    /// `None` for a namespace.
    pub(crate) name: Option<String>,
}

impl Item {
    /// Parses the `NAMESPACE.NAME` of a table or view.
    pub(crate) fn parse(dotted: &str, kind: Kind) -> Option<Self> {
        let mut levels: Vec<String> = dotted.split('.').map(str::to_owned).collect();
        let is_valid = levels.len() > 1 && levels.iter().all(|level| !level.is_empty());
        let name = levels.pop();
        is_valid.then_some(Self { kind, levels, name })
    }

    /// A namespace and those around it, the outermost first.
    pub(crate) fn namespaces(levels: &[String]) -> impl DoubleEndedIterator<Item = Self> {
        let namespace =
            |depth| Self { kind: Kind::Namespace, levels: levels[..depth].to_vec(), name: None };
        (1..=levels.len()).map(namespace)
    }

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

pub(crate) struct Listing {
    /// The selected items, in order.
    pub(crate) items: Vec<Item>,
    pub(crate) unlisted: Vec<Unlisted>,
}

/// A namespace whose items of one kind the source does not list.
pub(crate) struct Unlisted {
    pub(crate) namespace: String,
    pub(crate) kind: Kind,
    /// Whether catalogs, or the rights on a namespace, commonly lack this listing.
    pub(crate) is_optional: bool,
    pub(crate) error: ClientError,
}

impl Listing {
    /// Warns once if an optional listing of this kind has failed.
    pub(crate) fn warn_of(&self, kind: Kind, context: &Context) {
        if let Some(one) = self.unlisted.iter().find(|one| one.kind == kind && one.is_optional) {
            let text =
                format!("the source lists no {}s inside namespaces: {}", kind.noun(), one.error);
            context.out.warn(Advice::SourceUnsupported, text);
        }
    }
}

/// The access key, secret key and session token in a table's configuration.
pub(super) fn keys_in(config: &Value) -> Option<[String; 3]> {
    let get = |key: &str| config[key].as_str().map(str::to_owned);
    let token = get("s3.session-token").unwrap_or_default();
    Some([get("s3.access-key-id")?, get("s3.secret-access-key")?, token])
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

    fn path_of(&self, levels: &[String]) -> String {
        format!("{}/{}", self.namespaces, encode(&levels.join(&self.separator)))
    }

    fn path_of_item(&self, item: &Item) -> String {
        let path = self.path_of(&item.levels);
        match &item.name {
            Some(name) => format!("{path}/{}s/{}", item.kind.noun(), encode(name)),
            None => path,
        }
    }

    pub(crate) async fn load(&self, item: &Item) -> Result<Value, ClientError> {
        self.connection.get(&self.path_of_item(item), item.load_query()).await
    }

    /// Asks for credentials for a table's files: an access key, a secret key, and a session token or "".
    pub(crate) async fn vended_credentials(
        &self,
        table: &Item,
    ) -> Result<Option<[String; 3]>, ClientError> {
        let mut headers = HeaderMap::new();
        headers
            .insert("x-iceberg-access-delegation", HeaderValue::from_static("vended-credentials"));
        let path = self.path_of_item(table);
        let loaded = self.connection.get_with(&path, table.load_query(), headers).await?;
        let file = Pointer::of(&loaded, Kind::Table)?.file;
        let prefix = |one: &Value| canonical(one["prefix"].as_str().unwrap_or_default());
        let all = loaded["storage-credentials"].as_array().into_iter().flatten();
        let fitting = all.filter(|one| file.starts_with(&prefix(one)));
        let nearest = fitting.max_by_key(|one| prefix(one).len());
        Ok(nearest.and_then(|one| keys_in(&one["config"])).or_else(|| keys_in(&loaded["config"])))
    }

    /// Finds everything that is selected. What the selection names needs no right to list what is around it.
    pub(crate) async fn items(&self, selection: &Selection) -> Result<Listing, ClientError> {
        let mut items = BTreeSet::new();
        let mut unlisted = Vec::new();
        let mut pending = vec![Vec::new()];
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
                    Ok(children) => children,
                    Err(error) => {
                        let is_denied = status_of(&error) == Some(403);
                        let is_unsupported =
                            is_optional && matches!(status_of(&error), Some(400 | 404..=406 | 501));
                        if is_denied && !selection.covers(&levels) {
                            self.existing(selection.named_in(&levels, kind)).await?
                        } else if is_unsupported || is_denied && !levels.is_empty() {
                            let namespace = levels.join(".");
                            let is_optional = is_unsupported || kind == Kind::Namespace;
                            unlisted.push(Unlisted { namespace, kind, is_optional, error });
                            continue;
                        } else if is_denied {
                            return Err(error.with_remedy(NAME_TABLES));
                        } else {
                            return Err(error);
                        }
                    }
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
        Ok(Listing { items: items.into_iter().collect(), unlisted })
    }

    /// Leaves out the tables and views that the source does not have. A table that may not be loaded stays, and fails later.
    async fn existing(&self, named: Vec<Item>) -> Result<Vec<Item>, ClientError> {
        let checked = stream::iter(named).map(|item| async move {
            if item.kind == Kind::Namespace {
                return Ok(Some(item));
            }
            match self.load(&item).await {
                Ok(_) => Ok(Some(item)),
                Err(error) if status_of(&error) == Some(403) && item.kind == Kind::Table => {
                    Ok(Some(item))
                }
                Err(ClientError::Refused { status: 400 | 403..=406 | 501, .. }) => Ok(None),
                Err(error) => Err(error),
            }
        });
        let found: Vec<Option<Item>> = checked.buffered(CONCURRENCY).try_collect().await?;
        Ok(found.into_iter().flatten().collect())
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
                items.extend(Item::namespaces(&levels).take(DEPTH_MAX + 1));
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
