//! Finds the recipients of a share that a table's filters refuse. Tables with the same filters share one answer, so the work
//! grows with recipients times distinct filters.

use crate::error::AdminError;
use lakeport_doctor::TOKEN_DESCRIPTION;
use lakeport_metadata::control::{ControlView, Properties};
use lakeport_sharing_policy::filter::{PropertyProblem, PropertyUse};
use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;
use tokio::sync::Mutex;
use uuid::Uuid;

/// Recipients that a refusal names before it only counts the others.
const NAMED_MAX: usize = 5;
/// Refusals that are reported for one table. Each is a condition in its record.
const REFUSALS_MAX: usize = 8;
/// Distinct filters whose answers are kept. One more drops them all.
const ANSWERS_MAX: usize = 10_000;

/// The recipients that are refused for one reason.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Refusal {
    pub(super) problem: PropertyProblem,
    pub(super) count: u64,
    /// The first of their names; `None` for a token of the share.
    pub(super) names: Vec<Option<String>>,
}

impl Refusal {
    pub(super) fn message(&self, who: &str) -> String {
        let PropertyProblem { is_set, property, problem } = &self.problem;
        let which = if *is_set { format!(", which {problem}") } else { String::new() };
        format!("{who}: refused by filters that need the property '{property}'{which}")
    }
}

#[derive(PartialEq, Eq)]
struct Member {
    name: Option<String>,
    properties: Properties,
}

#[derive(Default)]
struct Known {
    /// The sharing revision at which the members were read.
    revision: Option<u64>,
    members: Arc<Vec<Member>>,
    answers: HashMap<String, Arc<Vec<Refusal>>>,
}

/// The recipients of one share. They are read when a table first needs them.
pub(super) struct Audience {
    share: Uuid,
    known: Mutex<Known>,
}

impl Audience {
    pub(super) fn of(share: Uuid) -> Self {
        Self { share, known: Mutex::default() }
    }

    pub(super) fn is_empty(&self, view: &ControlView) -> Result<bool, AdminError> {
        Ok(view.recipients_of_share(self.share, None, 1)?.is_empty())
    }

    pub(super) async fn refusals(
        &self,
        view: &ControlView,
        used: &Arc<PropertyUse>,
    ) -> Result<Arc<Vec<Refusal>>, AdminError> {
        let mut known = self.known.lock().await;
        if known.revision != Some(view.sharing_revision()) {
            let members = self.members(view)?;
            if *known.members != members {
                *known = Known { members: Arc::new(members), ..Known::default() };
            }
            known.revision = Some(view.sharing_revision());
        }
        if let Some(answer) = known.answers.get(&used.key) {
            return Ok(Arc::clone(answer));
        }
        let members = Arc::clone(&known.members);
        let filters = Arc::clone(used);
        let answer = tokio::task::spawn_blocking(move || refusals(&members, &filters)).await;
        let answer = Arc::new(answer.map_err(|error| AdminError::internal(error.to_string()))?);
        if known.answers.len() >= ANSWERS_MAX {
            known.answers.clear();
        }
        known.answers.insert(used.key.clone(), Arc::clone(&answer));
        Ok(answer)
    }

    /// The recipients that are meant to read: neither suspended, nor made for a run of the doctor. Named ones come first.
    fn members(&self, view: &ControlView) -> Result<Vec<Member>, AdminError> {
        let mut members = Vec::new();
        for id in view.recipients_of_share(self.share, None, usize::MAX)? {
            let Some(recipient) = view.recipient(id)?.filter(|one| !one.is_suspended) else {
                continue;
            };
            if recipient.name.is_some()
                || view
                    .tokens_of_recipient(id)?
                    .iter()
                    .any(|one| one.description != TOKEN_DESCRIPTION)
            {
                members.push(Member { name: recipient.name, properties: recipient.properties });
            }
        }
        members.sort_by_cached_key(|member| (member.name.is_none(), member.name.clone()));
        Ok(members)
    }
}

fn refusals(members: &[Member], used: &PropertyUse) -> Vec<Refusal> {
    let mut all = BTreeMap::new();
    for member in members {
        if let Some(problem) = used.problem(&member.properties) {
            let refusal = all.entry(problem.clone());
            let refusal = refusal.or_insert(Refusal { problem, count: 0, names: Vec::new() });
            refusal.count += 1;
            if refusal.names.len() < NAMED_MAX {
                refusal.names.push(member.name.clone());
            }
        }
    }
    all.into_values().take(REFUSALS_MAX).collect()
}
