//! Gauges that are replaced as a whole, so that no series outlives its subject.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;

/// A set of series, displayed in the Prometheus text format.
///
/// The process's recorder keeps every series until the process ends. Use this type instead for whatever can go away or
/// move to another node: build it during a scrape, or measure it in a job and call [`Job::report`](crate::Job::report).
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Gauges(BTreeMap<&'static str, BTreeMap<String, f64>>);

impl Gauges {
    /// Sets one series.
    pub fn set(&mut self, name: &'static str, labels: &[(&str, &str)], value: impl Into<f64>) {
        let labels: Vec<String> =
            labels.iter().map(|(label, text)| format!("{label}=\"{}\"", escape(text))).collect();
        self.0.entry(name).or_default().insert(labels.join(","), value.into());
    }

    /// Adds the series of `other`, which win over equal ones.
    pub fn extend(&mut self, other: Self) {
        for (name, series) in other.0 {
            self.0.entry(name).or_default().extend(series);
        }
    }
}

impl fmt::Display for Gauges {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (name, series) in &self.0 {
            writeln!(f, "# TYPE {name} gauge")?;
            for (labels, value) in series {
                if labels.is_empty() {
                    writeln!(f, "{name} {value}")?;
                } else {
                    writeln!(f, "{name}{{{labels}}} {value}")?;
                }
            }
        }
        Ok(())
    }
}

fn escape(text: &str) -> String {
    text.replace('\\', r"\\").replace('"', "\\\"").replace('\n', r"\n")
}

/// The latest measurement of a job.
#[derive(Clone)]
pub(crate) struct Report {
    pub(crate) gauges: Arc<Gauges>,
    /// Whether this node still has the duty under which it measured.
    pub(crate) is_valid: Arc<dyn Fn() -> bool + Send + Sync>,
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Runner;
    use std::sync::atomic::{AtomicBool, Ordering};

    fn of(label: &str) -> Gauges {
        let mut gauges = Gauges::default();
        gauges.set("size", &[("of", label)], 1);
        gauges
    }

    #[test]
    fn series_are_grouped_and_their_labels_escaped() {
        let mut gauges = of("a\"b\\c\n");
        gauges.set("age", &[], 0.5);
        gauges.extend(of("z"));
        let expected = "# TYPE age gauge\nage 0.5\n# TYPE size gauge\nsize{of=\"a\\\"b\\\\c\\n\"} 1\nsize{of=\"z\"} 1\n";
        assert_eq!(gauges.to_string(), expected);
    }

    #[tokio::test]
    async fn a_report_ends_with_the_next_one_its_duty_or_its_job() {
        let runner = Runner::default();
        let mut jobs = runner.job_set();
        let (sender, receiver) = tokio::sync::oneshot::channel();
        jobs.spawn_essential("measure", |job| async move {
            let _ = sender.send(job);
        });
        let job = receiver.await.unwrap();
        jobs.join().await;
        job.report(of("a"));
        job.report(of("b"));
        assert_eq!(runner.gauges(), of("b"));

        let leads = Arc::new(AtomicBool::new(true));
        let is_leader = Arc::clone(&leads);
        job.report_while(of("c"), move || is_leader.load(Ordering::Relaxed));
        assert_eq!(runner.gauges(), of("c"));
        leads.store(false, Ordering::Relaxed);
        assert_eq!(runner.gauges(), Gauges::default());
        leads.store(true, Ordering::Relaxed);
        assert_eq!(runner.gauges(), Gauges::default());

        job.report(of("d"));
        drop(job);
        assert_eq!(runner.gauges(), Gauges::default());
    }
}
