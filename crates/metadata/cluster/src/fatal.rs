use lakeport_metadata::Plane;
use std::fmt;
use std::sync::{Arc, OnceLock};

/// Why this node must end: a state machine, a log or a Raft core that can't go on.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FatalReport {
    /// The group it happened in; none when it concerns all.
    pub plane: Option<Plane>,
    pub reason: String,
    /// Whether another start is in vain: the node was taken out of its cluster.
    pub taken_out: bool,
}

impl fmt::Display for FatalReport {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.plane {
            Some(plane) => write!(f, "{plane}: {}", self.reason),
            None => f.write_str(&self.reason),
        }
    }
}

/// Called once, from any thread, at the first fatal report. The process is expected to end.
pub type OnFatal = Arc<dyn Fn(&FatalReport) + Send + Sync>;

/// Remembers the first fatal report and passes it on.
pub(crate) struct FatalHook {
    callback: OnFatal,
    first: OnceLock<FatalReport>,
}

impl FatalHook {
    pub(crate) fn new(callback: OnFatal) -> Arc<Self> {
        Arc::new(Self { callback, first: OnceLock::new() })
    }

    /// Reports; only the first report counts.
    pub(crate) fn report(&self, plane: Option<Plane>, reason: impl Into<String>) {
        self.tell(FatalReport { plane, reason: reason.into(), taken_out: false });
    }

    pub(crate) fn report_taken_out(&self) {
        self.tell(FatalReport {
            plane: None,
            reason: "this node was taken out of the cluster: its drives can be wiped".to_owned(),
            taken_out: true,
        });
    }

    fn tell(&self, report: FatalReport) {
        let mut report = Some(report);
        let first = self.first.get_or_init(|| report.take().expect("taken at most once"));
        if let Some(later) = report {
            tracing::error!(error = %later, "another fatal error");
            return;
        }
        tracing::error!(error = %first, "fatal error: the node is stopping");
        (self.callback)(first);
    }

    pub(crate) fn get(&self) -> Option<&FatalReport> {
        self.first.get()
    }
}
