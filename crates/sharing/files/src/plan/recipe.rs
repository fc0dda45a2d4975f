//! Takes a plan to a worker process, which builds it again from the same inputs by the same code.
//!
//! A task names its plan by a [`PlanId`]. A worker asks the node for the recipe only if it does not have that plan, and refuses a
//! result that differs from the node's.

use crate::note::Note;
use crate::plan::Plan;
use lakeport_sharing_policy::{PortableRules, Rules, internal};
use lakeport_table_read::delta_schema::LocalTimes;
use lakeport_table_read::low_level::IcebergFacts;
use lakeport_table_read::worker::{Host, Running, Task};
use lakeport_table_read::{CurrentColumns, Error, TableMetadata};
use parking_lot::Mutex;
use quick_cache::{Weighter, unsync};
use serde::{Deserialize, Serialize};
use std::sync::{Arc, LazyLock, OnceLock};

/// Memory for the plans that a worker keeps between tasks.
const KEPT_BYTES_MAX: u64 = 16 << 20;

/// A plan is assumed to take this multiple of the text that it is built from, plus [`PLAN_BYTES_MIN`].
const EXPANSION: usize = 12;

const PLAN_BYTES_MIN: usize = 4 << 10;

static KEPT: LazyLock<Mutex<unsync::Cache<String, Kept, ByBytes>>> =
    LazyLock::new(|| Mutex::new(unsync::Cache::with_weighter(KEPT_BYTES_MAX, ByBytes)));

struct Kept {
    plan: Arc<Plan>,
    n_bytes: usize,
}

#[derive(Clone)]
struct ByBytes;

impl Weighter<String, Kept> for ByBytes {
    fn weight(&self, _: &String, kept: &Kept) -> u64 {
        kept.n_bytes as u64
    }
}

/// How a plan was made: its inputs, and the changes since.
#[derive(Clone)]
pub(super) struct Recipe {
    base: Arc<Base>,
    pub(super) steps: Vec<Step>,
}

/// What a plan and all that are derived from it have in common.
struct Base {
    rules: Arc<PortableRules>,
    facts: Option<IcebergFacts>,
    /// Set when the first task needs it.
    encoded: OnceLock<Result<Encoded, Error>>,
    columns: OnceLock<Result<CurrentColumns, Error>>,
}

/// [`Inputs`] as JSON.
struct Encoded {
    json: Vec<u8>,
    hash: blake3::Hash,
}

/// A change of a finished plan.
#[derive(Clone, Serialize, Deserialize)]
pub(super) enum Step {
    CheckLayout,
    ForPreview { keeps_local_times: bool },
    ForFile { conditions: Vec<u64>, written: Vec<usize> },
}

/// The arguments of [`Plan::new`].
#[derive(Serialize, Deserialize)]
struct Inputs {
    version: u64,
    metadata: TableMetadata,
    iceberg: Option<IcebergInputs>,
    rules: Arc<PortableRules>,
}

/// [`IcebergFacts`] without the table's snapshots, which can take megabytes.
#[derive(Serialize, Deserialize)]
struct IcebergInputs {
    table: lakeport_iceberg_format::TableMetadata,
    schema_id: i32,
    is_for_rewrite: bool,
    has_origins: bool,
    may_have_spark_times: bool,
}

/// Names a plan in a task.
#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct PlanId {
    /// A hash of the recipe and of the outcome.
    key: String,
    /// A hash of what the plan does to a file, which is the same on all nodes and for all versions with one schema.
    pub(crate) outcome: String,
}

impl Recipe {
    pub(super) fn new(facts: Option<&IcebergFacts>, rules: &Rules) -> Self {
        let base = Base {
            rules: Arc::new(PortableRules::of(rules)),
            facts: facts.map(|facts| IcebergFacts { table: Arc::clone(&facts.table), ..*facts }),
            encoded: OnceLock::new(),
            columns: OnceLock::new(),
        };
        Self { base: Arc::new(base), steps: Vec::new() }
    }
}

impl Plan {
    fn encoded(&self) -> Result<&Encoded, Error> {
        let base = &self.recipe.base;
        let encoded = base.encoded.get_or_init(|| {
            let inputs = Inputs {
                version: self.version,
                metadata: self.source_metadata.clone(),
                iceberg: base.facts.as_ref().map(|facts| IcebergInputs {
                    table: facts.table.without_history(),
                    schema_id: facts.schema_id,
                    is_for_rewrite: facts.is_for_rewrite,
                    has_origins: facts.has_origins,
                    may_have_spark_times: facts.may_have_spark_times,
                }),
                rules: Arc::clone(&base.rules),
            };
            let json = serde_json::to_vec(&inputs).map_err(internal)?;
            Ok(Encoded { hash: blake3::hash(&json), json })
        });
        encoded.as_ref().map_err(Error::clone)
    }

    /// Hashes the fingerprint and the conditions with what may change without them.
    fn outcome(&self) -> String {
        let mut hasher = blake3::Hasher::new_keyed(self.fingerprint_with_conditions().as_bytes());
        hasher.update(&[u8::from(self.checks_layout), u8::from(self.times == LocalTimes::Kept)]);
        for at in [&self.written.len()].into_iter().chain(&self.written).chain(&self.read) {
            hasher.update(&(*at as u64).to_le_bytes());
        }
        hasher.finalize().to_hex().to_string()
    }

    pub(crate) fn id(&self) -> Result<PlanId, Error> {
        let outcome = self.outcome();
        let mut hasher = blake3::Hasher::new_keyed(self.encoded()?.hash.as_bytes());
        hasher.update(outcome.as_bytes());
        hasher.update(&serde_json::to_vec(&self.recipe.steps).map_err(internal)?);
        Ok(PlanId { key: hasher.finalize().to_hex().to_string(), outcome })
    }

    /// Estimates the memory that the plan takes in a worker.
    pub(crate) fn estimated_bytes(&self) -> Result<usize, Error> {
        Ok(estimated_bytes(&self.encoded()?.json))
    }

    /// Answers a worker's [`Note::Recipe`].
    pub(crate) fn send_recipe<T: Task>(&self, task: &mut Running<T>) -> Result<(), Error> {
        task.reply(&self.recipe.steps, &self.encoded()?.json)
    }

    /// Returns the plan of a task, in its worker. `position` is that of the plan among the task's.
    pub(crate) fn in_worker(id: &PlanId, position: usize, host: &Host) -> Result<Arc<Self>, Error> {
        if let Some(kept) = KEPT.lock().get(&id.key) {
            return Ok(Arc::clone(&kept.plan));
        }
        let recipe = host.ask(&Note::Recipe(position), &[])?;
        let plan = Self::build(&recipe.body, recipe.head()?)?;
        if plan.outcome() != id.outcome {
            return Err(internal("a worker process has built another plan than its node"));
        }
        let plan = Arc::new(plan);
        let kept = Kept { plan: Arc::clone(&plan), n_bytes: estimated_bytes(&recipe.body) };
        KEPT.lock().insert(id.key.clone(), kept);
        Ok(plan)
    }

    fn build(inputs: &[u8], steps: Vec<Step>) -> Result<Self, Error> {
        let inputs: Inputs = serde_json::from_slice(inputs).map_err(internal)?;
        let facts = inputs.iceberg.map(|own| IcebergFacts {
            table: Arc::new(own.table),
            schema_id: own.schema_id,
            is_for_rewrite: own.is_for_rewrite,
            has_origins: own.has_origins,
            may_have_spark_times: own.may_have_spark_times,
        });
        let rules = inputs.rules.to_rules()?;
        let mut plan = Self::new(inputs.version, &inputs.metadata, facts.as_ref(), &rules)?;
        for step in steps {
            match step {
                Step::CheckLayout => plan.check_layout(),
                Step::ForPreview { keeps_local_times } => {
                    plan = plan.for_preview(keeps_local_times);
                }
                Step::ForFile { conditions, written } => {
                    plan = plan.derived(&rules, &conditions, written)?;
                }
            }
        }
        Ok(plan)
    }

    /// Returns the columns of the plan's version, which tell the dropped ones in a file.
    pub(crate) fn current_columns(&self) -> Result<&CurrentColumns, Error> {
        let base = &self.recipe.base;
        let columns = base.columns.get_or_init(|| match &base.facts {
            Some(facts) => CurrentColumns::of_iceberg(&facts.table, facts.schema()?),
            None => CurrentColumns::of_delta(&self.source_metadata),
        });
        columns.as_ref().map_err(Error::clone)
    }
}

fn estimated_bytes(inputs: &[u8]) -> usize {
    PLAN_BYTES_MIN + EXPANSION * inputs.len()
}
