//! Remembers the files that have ended a worker.

use crate::store::ObjectFacts;
use async_trait::async_trait;
use std::sync::OnceLock;

static INSTALLED: OnceLock<Box<dyn Verdicts>> = OnceLock::new();

/// The cluster's record of failed tasks. An id stands for one kind of task on one object, under one limit and release.
#[async_trait]
pub trait Verdicts: Send + Sync + 'static {
    /// Returns why the task failed, if it has. It is called for each file, so it reads only local state.
    async fn get(&self, id: [u8; 32]) -> Option<String>;

    /// Records a failure, if the cluster can take it now.
    async fn record(&self, id: [u8; 32], why: String);
}

/// Sets where this process looks up and records verdicts. A further call changes nothing.
pub fn install_verdicts(verdicts: impl Verdicts) {
    INSTALLED.get_or_init(|| Box::new(verdicts));
}

pub(super) fn installed() -> Option<&'static dyn Verdicts> {
    INSTALLED.get().map(|verdicts| &**verdicts)
}

/// The part of a verdict's id that is the same for all files of a task.
pub(super) struct Scope(blake3::Hasher);

impl Scope {
    pub(super) fn new(name: &str, variant: &str, memory_bytes: u64) -> Self {
        let mut hasher = blake3::Hasher::new();
        for text in [env!("CARGO_PKG_VERSION"), name, variant] {
            add_text(&mut hasher, text);
        }
        hasher.update(&memory_bytes.to_le_bytes());
        Self(hasher)
    }

    pub(super) fn id_of(&self, bucket: &str, object: &ObjectFacts) -> [u8; 32] {
        let mut hasher = self.0.clone();
        add_text(&mut hasher, bucket);
        add_text(&mut hasher, &object.key);
        let numbers = [object.identity, object.size, object.modified.0].map(u64::to_le_bytes);
        hasher.update(numbers.as_flattened()).finalize().into()
    }
}

fn add_text(hasher: &mut blake3::Hasher, text: &str) {
    hasher.update(&(text.len() as u64).to_le_bytes()).update(text.as_bytes());
}
