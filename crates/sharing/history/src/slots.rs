//! The ids of listed files. A stream keeps a position in a version's files, sorted by id, so their order must not change.
//!
//! An id is a hash of the source file's path, followed for a copy by a hash of its bytes. A stream has a slot for each source
//! file whose partition passes one of the scopes that it has listed the version under. The slots of later scopes sort last.

use lakeport_env::Mutant;
use lakeport_proto::control::{ListingScope, ShareHistory};
use lakeport_sharing_files::{ID_DIGITS, Plan, SourceFile};
use lakeport_sharing_policy::{Arguments, Rules, internal};
use lakeport_table_read::{Error, FileAction, FileRow, TableSnapshot, rewrites_files};

/// In the delta format Spark sorts a snapshot by modification time first, so each later scope adds this, about 70 years.
const LATER_MS: i64 = 1 << 41;

/// The id and the time that decide the position of a file in a client's list.
#[derive(Clone, Debug)]
pub struct Label {
    pub id: String,
    /// Milliseconds since the epoch.
    pub modified: i64,
}

fn hashed_path(path: &str) -> Vec<u8> {
    [&(path.len() as u64).to_le_bytes(), path.as_bytes()].concat()
}

struct Scope {
    /// `None` if every file passes.
    plan: Option<Plan>,
    is_keyed: bool,
    last_version: u64,
}

pub struct Slots {
    key: [u8; 32],
    scopes: Vec<Scope>,
    /// Whether a slot is listed even if it has no rows.
    pub is_for_stream: bool,
}

/// Whether the filters' values can change without an edit by the owner.
pub(crate) fn has_variable_filter(rules: &Rules) -> bool {
    rules.arguments.day.is_some() || !rules.arguments.claims.is_empty()
}

/// Whether a slot can be that of a file whose path the recipient must not be able to guess.
fn is_keyed(rules: &Rules) -> bool {
    rewrites_files(rules) || has_variable_filter(rules)
}

pub fn scope_of(rules: &Rules, last_version: u64) -> ListingScope {
    ListingScope {
        partition_filter: rules.partition_filter.clone(),
        row_filter: rules.row_filter.clone(),
        properties: serde_json::json!(rules.arguments.properties).to_string(),
        is_keyed: is_keyed(rules),
        last_version,
    }
}

/// A plan with the conditions of a scope that depend on neither the date nor claims; `None` if it has no filter.
pub fn plan_of_scope(
    rules: &Rules,
    source: &TableSnapshot,
    scope: &ListingScope,
) -> Result<Option<Plan>, Error> {
    if scope.partition_filter.is_empty() && scope.row_filter.is_empty() {
        return Ok(None);
    }
    let mut rules = rules.clone();
    rules.options.partition_filter.clone_from(&scope.partition_filter);
    rules.options.row_filter.clone_from(&scope.row_filter);
    rules.options.masks.clear();
    let properties = serde_json::from_str(&scope.properties).map_err(internal)?;
    rules.arguments = Arguments { properties, skips_variables: true, ..Arguments::default() };
    Plan::unbound(source, &rules).map(Some)
}

/// Whether the partition of a file may pass such a plan.
pub fn may_pass(plan: &Plan, row: &FileRow<'_>) -> Result<bool, Error> {
    let file = SourceFile::of(row, None);
    let is_unknown = plan.iceberg.is_none() && !plan.has_partitions_of(&file);
    Ok(is_unknown || plan.decide(&file)? != Some(false))
}

impl Slots {
    /// Returns the slots of a client that keeps no position.
    pub fn new(history: ShareHistory, rules: &Rules, source: &TableSnapshot) -> Self {
        let secret = [history.order_key_low, history.order_key_high].map(u64::to_le_bytes);
        let material = [secret.as_flattened(), source.metadata.id.as_bytes()].concat();
        Self {
            key: blake3::derive_key("lakeport ids of shared files", &material),
            scopes: vec![Scope { plan: None, is_keyed: is_keyed(rules), last_version: u64::MAX }],
            is_for_stream: false,
        }
    }

    /// Returns the slots of a stream that lists the versions from `first` on.
    pub(crate) fn for_stream(
        self,
        rules: &Rules,
        source: &TableSnapshot,
        scopes: &[ListingScope],
        first: u64,
    ) -> Result<Self, Error> {
        let mut slots = Self { key: self.key, scopes: Vec::new(), is_for_stream: true };
        for scope in scopes.iter().filter(|scope| scope.last_version >= first) {
            let plan = plan_of_scope(rules, source, scope).map_err(|error| match error {
                Error::InvalidView { .. } => Error::ChangesUnavailable {
                    version: first,
                    why: "the table's schema has changed since a stream listed them: start it again with a new checkpoint"
                        .to_owned(),
                },
                other => other,
            })?;
            slots.scopes.push(Scope {
                plan,
                is_keyed: scope.is_keyed,
                last_version: scope.last_version,
            });
        }
        Ok(slots)
    }

    /// Whether the ids of a table's own files are the plain hashes of their paths.
    pub fn are_plain(&self) -> bool {
        self.scopes.iter().all(|scope| scope.plan.is_none() && !scope.is_keyed)
    }

    /// The label of a source file, if it has a slot.
    pub fn label(
        &self,
        version: u64,
        action: Option<FileAction>,
        row: &FileRow<'_>,
    ) -> Result<Option<Label>, Error> {
        for (rank, scope) in (0..).zip(self.scopes.iter().filter(|s| s.last_version >= version)) {
            if !scope.plan.as_ref().map_or(Ok(true), |plan| may_pass(plan, row))? {
                continue;
            }
            let mut input = hashed_path(row.path());
            if Mutant::ShuffledFiles.is_on() {
                input.extend(std::process::id().to_le_bytes());
            }
            let hash = if scope.is_keyed {
                blake3::keyed_hash(&self.key, &input)
            } else {
                blake3::hash(&input)
            };
            // With room for the hash of a copy.
            let mut id = String::with_capacity(2 * ID_DIGITS);
            if rank > 0 {
                // The letter sorts after every hexadecimal digit.
                id.push_str(&format!("x{rank:02}"));
            }
            id.push_str(&hash.to_hex()[..ID_DIGITS]);
            let later_ms = if action.is_none() { rank * LATER_MS } else { 0 };
            return Ok(Some(Label {
                id,
                modified: row.modification_time().saturating_add(later_ms),
            }));
        }
        Ok(None)
    }
}
