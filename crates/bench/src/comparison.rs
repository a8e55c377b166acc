//! Measures the cost of TLS and roles by running the same workload on plaintext and on secure clusters.

use ordo_format::{Card, Row};
use serde::Serialize;

use super::report::{Report, format_figure, rounded};

/// The result of `ordo bench --tls`, which compares plaintext and secure clusters.
#[derive(Debug, Serialize)]
pub struct Comparison {
    /// True if every run passed all checks.
    pub ok: bool,
    /// Median throughput of the secure runs, divided by that of the plaintext runs.
    throughput_ratio: Option<f64>,
    /// The p50 latency of the secure runs minus that of the plaintext runs. This field measures the time until a
    /// message is accepted. The next two fields measure the time until it is delivered, and until it is acknowledged.
    ack_p50_difference_ms: Option<f64>,
    delivery_p50_difference_ms: Option<f64>,
    e2e_p50_difference_ms: Option<f64>,
    plaintext: Figures,
    secure: Figures,
    /// All runs, in execution order.
    runs: Vec<Run>,
}

/// One run of the TLS comparison, on either a plaintext or a secure cluster.
#[derive(Debug, Serialize)]
pub struct Run {
    /// True if the cluster required TLS and roles.
    pub secure: bool,
    #[serde(flatten)]
    pub report: Report,
}

/// The main figures of a set of runs. Each is the median over those runs.
#[derive(Clone, Copy, Debug, Serialize)]
struct Figures {
    /// Messages delivered per second, or with `--mode ingest`, messages accepted per second.
    msgs_s: Option<f64>,
    ack_p50_ms: Option<f64>,
    delivery_p50_ms: Option<f64>,
    e2e_p50_ms: Option<f64>,
    /// CPU time per message in microseconds, summed over the nodes and the benchmark process.
    cpu_us_per_msg: Option<f64>,
}

/// Yields, for each run in turn, whether to use a secure cluster. The order within a pair alternates (plaintext,
/// secure, secure, plaintext, ...), so that a drift in the machine's speed favors neither kind.
pub fn order(pairs: u32) -> impl Iterator<Item = bool> {
    (0..pairs).flat_map(|pair| [pair % 2 == 1, pair % 2 == 0])
}

/// Returns the label for secure or plaintext runs.
pub fn cluster_label(secure: bool) -> &'static str {
    if secure { "TLS and roles" } else { "plaintext" }
}

impl Comparison {
    pub fn of(runs: Vec<Run>) -> Self {
        let [plaintext, secure] = [false, true]
            .map(|secure| Figures::of(runs.iter().filter(move |run| run.secure == secure)));
        let difference =
            |of: fn(&Figures) -> Option<f64>| Some(rounded(of(&secure)? - of(&plaintext)?));
        let throughputs = secure.msgs_s.zip(plaintext.msgs_s);
        Self {
            ok: runs.iter().all(|run| run.report.ok),
            throughput_ratio: throughputs.map(|(secure, plaintext)| rounded(secure / plaintext)),
            ack_p50_difference_ms: difference(|figures| figures.ack_p50_ms),
            delivery_p50_difference_ms: difference(|figures| figures.delivery_p50_ms),
            e2e_p50_difference_ms: difference(|figures| figures.e2e_p50_ms),
            plaintext,
            secure,
            runs,
        }
    }
}

impl Figures {
    fn of<'a>(runs: impl Iterator<Item = &'a Run> + Clone) -> Self {
        let of_all = |figure: fn(&Report) -> Option<f64>| {
            median(runs.clone().filter_map(|run| figure(&run.report)).collect())
        };
        Self {
            msgs_s: of_all(|report| report.e2e_msgs_s.or(Some(report.acked_msgs_s))),
            ack_p50_ms: of_all(|report| Some(report.ack_latency?.p50_ms)),
            delivery_p50_ms: of_all(|report| Some(report.delivery_latency?.p50_ms)),
            e2e_p50_ms: of_all(|report| Some(report.e2e_latency?.p50_ms)),
            cpu_us_per_msg: of_all(|report| Some(report.cpu_us_per_msg.values().sum())),
        }
    }
}

fn median(mut values: Vec<f64>) -> Option<f64> {
    values.sort_by(f64::total_cmp);
    let upper = values.get(values.len() / 2)?;
    Some(rounded((values[(values.len() - 1) / 2] + upper) / 2.0))
}

/// A row of the comparison table: the run's number or "median", whether the cluster was secure, and the figures.
#[derive(Serialize)]
struct FiguresRow(String, bool, Figures);

impl Row for FiguresRow {
    const HEADINGS: &'static [&'static str] = &[
        "run",
        "cluster",
        ">messages/s",
        ">accepted p50 ms",
        ">delivered p50 ms",
        ">acknowledged p50 ms",
        ">CPU us/message",
    ];

    fn cells(&self) -> Vec<String> {
        let Self(run, secure, figures) = self;
        let figures = [
            figures.msgs_s,
            figures.ack_p50_ms,
            figures.delivery_p50_ms,
            figures.e2e_p50_ms,
            figures.cpu_us_per_msg,
        ];
        let figures = figures.map(|figure| figure.map(format_figure).unwrap_or_default());
        let names = [run.clone(), cluster_label(*secure).to_owned()];
        names.into_iter().chain(figures).collect()
    }
}

impl Card for Comparison {
    fn properties(&self) -> Vec<(&'static str, String)> {
        let problems = self.runs.iter().zip(1..).flat_map(|(run, number)| {
            let problems = run.report.problems.iter();
            problems.map(move |problem| {
                format!("\nrun {number} ({}): {problem}", cluster_label(run.secure))
            })
        });
        let result = if self.ok {
            format!("all {} runs were correct", self.runs.len())
        } else {
            format!("FAILED:{}", problems.collect::<String>())
        };
        let throughput = self
            .throughput_ratio
            .map(|ratio| format!("{:.1}% of plaintext, with TLS and roles", ratio * 100.0));
        let difference = |ms: Option<f64>| {
            ms.map_or_else(String::new, |ms| format!("{ms:+.3} ms with TLS and roles"))
        };
        let options = self.runs.first().map(|run| run.report.options.join(" "));
        vec![
            ("result", result),
            ("options", options.unwrap_or_default()),
            ("throughput", throughput.unwrap_or_default()),
            ("accepted p50", difference(self.ack_p50_difference_ms)),
            ("delivered p50", difference(self.delivery_p50_difference_ms)),
            ("acknowledged p50", difference(self.e2e_p50_difference_ms)),
        ]
    }

    fn below(&self) -> Option<String> {
        let runs = self.runs.iter().zip(1_u32..).map(|(run, number)| {
            FiguresRow(
                number.to_string(),
                run.secure,
                Figures::of(std::iter::once(run)),
            )
        });
        let medians = [(false, self.plaintext), (true, self.secure)]
            .map(|(secure, figures)| FiguresRow("median".to_owned(), secure, figures));
        Some(ordo_format::table(&runs.chain(medians).collect::<Vec<_>>()))
    }
}

#[cfg(test)]
mod tests {

    use super::super::report::tests::step;
    use super::*;

    fn run(secure: bool, msgs_s: f64, p50_ms: f64) -> Run {
        let mut report = Report::of(step(), None, 256);
        report.e2e_msgs_s = Some(msgs_s);
        report.e2e_latency.as_mut().unwrap().p50_ms = p50_ms;
        Run { secure, report }
    }

    #[test]
    fn the_sides_take_turns_to_run_first() {
        let order: Vec<_> = order(3).collect();
        assert_eq!(order, [false, true, true, false, false, true]);
    }

    #[test]
    fn the_medians_of_the_sides_are_compared() {
        let comparison = Comparison::of(vec![
            run(false, 1_000.0, 2.0),
            run(true, 800.0, 2.5),
            run(true, 1_000.0, 2.0),
            run(false, 10.0, 90.0),
            run(false, 1_100.0, 1.0),
        ]);
        let json = serde_json::to_value(&comparison).unwrap();
        assert_eq!(json["throughput_ratio"], 0.9);
        assert_eq!(json["e2e_p50_difference_ms"], 0.25);
        assert_eq!(json["ack_p50_difference_ms"], 0.0);
        assert_eq!(json["plaintext"]["msgs_s"], 1_000.0);
        assert_eq!(json["runs"][1]["secure"], true);
        assert_eq!(json["runs"][1]["e2e_msgs_s"], 800.0);
        assert!(comparison.ok && comparison.properties()[2].1.starts_with("90.0%"));
    }

    #[test]
    fn one_incorrect_run_fails_the_comparison() {
        let mut wrong = run(true, 1.0, 1.0);
        wrong.report.ok = false;
        wrong.report.problems.push("a message was lost".to_owned());
        let comparison = Comparison::of(vec![run(false, 1.0, 1.0), wrong]);
        assert!(!comparison.ok);
        let result = &comparison.properties()[0].1;
        assert_eq!(result, "FAILED:\nrun 2 (TLS and roles): a message was lost");
    }
}
