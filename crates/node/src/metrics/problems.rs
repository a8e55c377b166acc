//! Gauges of the problems that `ordo status` lists, for alert rules.

use super::{Label, gauge_of};
use ordo_wire::v1::{ProblemKind, Severity};
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;

type KindAndSeverity = [(&'static str, String); 2];

ordo_server::metrics! {
    /// Gauges of the cluster's problems. Only the leader reports them, and they are updated on each scrape.
    #[derive(Debug)]
    pub(crate) struct ProblemMetrics {
        #[metric("problems",
            "Number of problems that `ordo status` lists for interfaces, by kind and severity (critical, warning or notice). Only the leader reports it, with a series for every kind")]
        problems: Family<KindAndSeverity, Gauge>,
        #[metric("problem_interfaces",
            "Number of interfaces that have a problem of a kind, with the labels of ordo_problems. Only the leader reports it")]
        interfaces: Family<KindAndSeverity, Gauge>,
        #[metric("key_holds",
            "Number of key holds, by cause: rejected if a worker or receiver rejected the message, and failed for any other, such as a message that ran out of attempts. Only the leader reports it")]
        key_holds: Family<Label, Gauge>,
    }
}

/// The number of problems of one kind and severity, and the number of interfaces that they affect.
#[derive(Clone, Copy, Debug)]
pub(crate) struct ProblemCount {
    pub(crate) kind: ProblemKind,
    pub(crate) severity: Severity,
    pub(crate) problems: u64,
    pub(crate) interfaces: u64,
}

/// The numbers of key holds by cause: a rejection, or any other failure.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct KeyHoldCounts {
    pub(crate) rejected: u64,
    pub(crate) failed: u64,
}

impl ProblemMetrics {
    /// Sets the key hold gauges. `None` removes them, as on a node that is not the leader.
    pub(crate) fn show_key_holds(&self, counts: Option<KeyHoldCounts>) {
        let Some(counts) = counts else {
            return self.key_holds.clear();
        };
        for (cause, count) in [("rejected", counts.rejected), ("failed", counts.failed)] {
            let label = [("cause", cause)];
            self.key_holds.get_or_create(&label).set(gauge_of(count));
        }
    }

    /// Replaces all series of the problem gauges with `counts`.
    pub(crate) fn show(&self, counts: &[ProblemCount]) {
        self.problems.clear();
        self.interfaces.clear();
        let value = |name: &str, prefix| name.trim_start_matches(prefix).to_ascii_lowercase();
        for count in counts {
            let labels = [
                ("kind", value(count.kind.as_str_name(), "PROBLEM_KIND_")),
                ("severity", value(count.severity.as_str_name(), "SEVERITY_")),
            ];
            let problems = gauge_of(count.problems);
            let interfaces = gauge_of(count.interfaces);
            self.problems.get_or_create(&labels).set(problems);
            self.interfaces.get_or_create(&labels).set(interfaces);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::metrics::Metrics;

    #[test]
    fn series_have_lowercase_labels_and_go_with_the_lead() {
        let metrics = Metrics::default();
        metrics.problems.show(&[ProblemCount {
            kind: ProblemKind::NoConsumer,
            severity: Severity::Critical,
            problems: 1,
            interfaces: 500,
        }]);
        let labels = "{kind=\"no_consumer\",severity=\"critical\"}";
        let text = metrics.text();
        assert!(
            text.contains(&format!("ordo_problems{labels} 1\n")),
            "{text}"
        );
        assert!(text.contains(&format!("ordo_problem_interfaces{labels} 500\n")));
        metrics.problems.show(&[]);
        assert!(!metrics.text().contains(labels));
    }
}
