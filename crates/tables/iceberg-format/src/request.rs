use crate::error::Error;
use crate::json::{Json, Object};
use crate::limits::{REMOVALS_MAX, UPDATES_MAX};
use crate::requirement::TableRequirement;
use crate::update::{TableUpdate, part, text};
use std::collections::HashSet;

/// A table or view identifier.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Identifier {
    /// The levels of the namespace, outermost first.
    pub namespace: Vec<String>,
    pub name: String,
}

impl Identifier {
    pub(crate) fn read(json: &Object) -> Result<Self, Error> {
        let namespace: Vec<&str> = json.need("namespace")?;
        Ok(Self {
            namespace: namespace.into_iter().map(str::to_owned).collect(),
            name: text(json, "name")?,
        })
    }
}

/// A `CommitTableRequest`.
#[derive(Clone, Debug, PartialEq)]
pub struct TableCommit {
    /// The table. Transactions must name it; other requests have it in their path.
    pub identifier: Option<Identifier>,
    pub requirements: Vec<TableRequirement>,
    /// The updates, in order.
    pub updates: Vec<TableUpdate>,
}

impl TableCommit {
    /// Parses the body of a commit to one table.
    pub fn parse(body: &[u8]) -> Result<Self, Error> {
        Self::read(Json::parse_request(body)?)
    }

    /// Parses a `CommitTransactionRequest`. Each change must name its table, and no two the same.
    pub fn parse_transaction(body: &[u8]) -> Result<Vec<Self>, Error> {
        let mut json = Json::parse_request(body)?;
        json.need::<&[Json]>("table-changes")?;
        let changes = json.take_list("table-changes", UPDATES_MAX, Self::read)?;
        let mut seen = HashSet::new();
        for (at, change) in changes.iter().enumerate() {
            let reason = match &change.identifier {
                None => "missing: every table change needs an identifier",
                Some(name) if !seen.insert(name) => "this table is listed twice",
                Some(_) => continue,
            };
            let path = format!("table-changes[{at}].identifier");
            return Err(Error::invalid(path, reason));
        }
        Ok(changes)
    }

    fn read(mut json: Object) -> Result<Self, Error> {
        let identifier = match json.get("identifier") {
            Some(_) => Some(part(&mut json, "identifier", |i| Identifier::read(&i))?),
            None => None,
        };
        let requirements = json.list("requirements", UPDATES_MAX, TableRequirement::read)?;
        let updates = json.take_list("updates", UPDATES_MAX + REMOVALS_MAX, TableUpdate::read)?;
        let others = updates.iter();
        let others = others.filter(|u| !matches!(u, TableUpdate::RemoveSnapshots(_)));
        match others.count() {
            0..=UPDATES_MAX => Ok(Self { identifier, requirements, updates }),
            found => Err(Error::TooMany { path: "updates".to_owned(), found, max: UPDATES_MAX }),
        }
    }
}
