//! `--sweep`: measures latency at a series of rates, from 10 messages per second up to the cluster's maximum
//! throughput.

use std::path::{Path, PathBuf};

use anyhow::{Result, ensure};
use indicatif::ProgressBar;
use ordo_format::{Card, Row};
use plotters::prelude::*;
use serde::Serialize;

use super::report::{Report, format_figure};
use super::scenario::BenchScenario;
use super::step::BenchClients;

/// Size of the plot in pixels.
const SIZE: (u32, u32) = (960, 600);
/// Lower bound for plotted latencies, in milliseconds, because a logarithmic scale cannot show 0.
const MS_MIN: f64 = 0.001;

/// The result of `--sweep`: a report for each rate.
#[derive(Debug, Serialize)]
pub struct Sweep {
    /// The report of the unthrottled step, which determines the maximum rate.
    pub fastest: Report,
    /// The reports of the fixed-rate steps, by ascending rate. The sweep stops at the first step that fails a check.
    pub rates: Vec<AtRate>,
    /// Path of the SVG plot of latency against rate.
    pub plot: PathBuf,
}

/// The report of one fixed-rate step of a sweep.
#[derive(Debug, Serialize)]
pub struct AtRate {
    /// The target rate, in messages per second.
    pub rate: u64,
    #[serde(flatten)]
    pub report: Report,
}

/// One curve of the latency plot, with the function that reads its value in milliseconds from a report.
struct PlotSeries {
    label: &'static str,
    colour: RGBColor,
    value: fn(&Report) -> Option<f64>,
}

const PLOT_SERIES: [PlotSeries; 6] = [
    PlotSeries {
        label: "acknowledged, p99.9",
        colour: RGBColor(150, 0, 30),
        value: |report| report.e2e_latency.map(|latency| latency.p999_ms),
    },
    PlotSeries {
        label: "acknowledged, p99",
        colour: RGBColor(230, 80, 40),
        value: |report| report.e2e_latency.map(|latency| latency.p99_ms),
    },
    PlotSeries {
        label: "acknowledged, p50",
        colour: RGBColor(240, 170, 60),
        value: |report| report.e2e_latency.map(|latency| latency.p50_ms),
    },
    PlotSeries {
        label: "delivered, p50",
        colour: RGBColor(60, 150, 80),
        value: |report| report.delivery_latency.map(|latency| latency.p50_ms),
    },
    PlotSeries {
        label: "accepted, p99",
        colour: RGBColor(30, 60, 160),
        value: |report| report.ack_latency.map(|latency| latency.p99_ms),
    },
    PlotSeries {
        label: "accepted, p50",
        colour: RGBColor(90, 160, 220),
        value: |report| report.ack_latency.map(|latency| latency.p50_ms),
    },
];

impl Sweep {
    /// Measures the maximum rate, then the latencies at fixed rates up to that maximum, and draws the plot.
    pub async fn run(
        clients: &mut BenchClients,
        scenario: &BenchScenario,
        bar: &ProgressBar,
    ) -> Result<Self> {
        bar.set_message("as fast as possible");
        let step = clients.run_step(scenario.messages, 0, bar).await?;
        let fastest = Report::of(step, None, scenario.payload);
        let highest = fastest.e2e_msgs_s.unwrap_or(fastest.acked_msgs_s);
        let mut sweep = Self {
            fastest,
            rates: Vec::new(),
            plot: scenario.plot.clone(),
        };
        for rate in rates(highest) {
            if !sweep.is_ok() {
                return Ok(sweep);
            }
            bar.set_message(format!("{rate} messages per second"));
            let step = clients.run_step(rate * scenario.seconds, rate, bar).await?;
            let report = Report::of(step, None, scenario.payload);
            sweep.rates.push(AtRate { rate, report });
        }
        plot(&sweep.plot, &sweep.rates)?;
        Ok(sweep)
    }

    /// Returns true if every check passed at every rate.
    pub fn is_ok(&self) -> bool {
        self.fastest.ok && self.rates.iter().all(|run| run.report.ok)
    }
}

/// Returns the rates to measure: 10, 30, 100, 300, ... below half of `highest`, then 50%, 70%, 80%, 90% and 100% of
/// `highest`. They are denser near the maximum, where latencies rise.
fn rates(highest: f64) -> Vec<u64> {
    let powers = (1..).map(|power| 10_u64.saturating_pow(power));
    let low = powers.flat_map(|power| [power, 3 * power]);
    let low = low.take_while(|rate| 2.0 * (*rate as f64) < highest);
    let high = [0.5, 0.7, 0.8, 0.9, 1.0].map(|part| (part * highest).round().max(1.0) as u64);
    let mut rates: Vec<u64> = low.chain(high).collect();
    rates.dedup();
    rates
}

/// Draws latencies against rates, both on logarithmic scales.
fn plot(path: &Path, rates: &[AtRate]) -> Result<()> {
    let mut all = Vec::new();
    for line in PLOT_SERIES {
        let values = rates.iter().filter_map(|run| (line.value)(&run.report));
        all.extend(values.map(|ms| ms.max(MS_MIN)));
    }
    let low = all.iter().copied().fold(f64::INFINITY, f64::min);
    let high = all.iter().copied().fold(0.0, f64::max);
    let (Some(first), Some(last)) = (rates.first(), rates.last()) else {
        return Ok(());
    };
    ensure!(low <= high, "there is nothing to plot");
    let loads = first.rate as f64..(last.rate as f64).max(first.rate as f64 + 1.0);

    let area = SVGBackend::new(path, SIZE).into_drawing_area();
    area.fill(&WHITE)?;
    let mut chart = ChartBuilder::on(&area)
        .margin(20)
        .x_label_area_size(50)
        .y_label_area_size(70)
        .build_cartesian_2d(loads.log_scale(), (low / 1.5..high * 1.5).log_scale())?;
    chart
        .configure_mesh()
        .x_desc("messages per second")
        .y_desc("latency in ms")
        .x_label_formatter(&|rate| format_figure(*rate))
        .y_label_formatter(&|ms| format_figure(*ms))
        .draw()?;
    for PlotSeries {
        label,
        colour,
        value,
    } in PLOT_SERIES
    {
        let points = rates.iter().filter_map(|run| {
            let ms = value(&run.report)?;
            Some((run.rate as f64, ms.max(MS_MIN)))
        });
        let points: Vec<_> = points.collect();
        if points.is_empty() {
            continue;
        }
        chart
            .draw_series(LineSeries::new(points, colour).point_size(3))?
            .label(label)
            .legend(move |(x, y)| PathElement::new(vec![(x, y), (x + 20, y)], colour));
    }
    chart
        .configure_series_labels()
        .position(SeriesLabelPosition::UpperLeft)
        .background_style(WHITE.mix(0.8))
        .border_style(BLACK.mix(0.3))
        .draw()?;
    area.present()?;
    Ok(())
}

impl Row for AtRate {
    const HEADINGS: &'static [&'static str] = &[
        ">rate",
        ">reached",
        ">p50 ms",
        ">p99 ms",
        ">p99.9 ms",
        ">max ms",
        ">CPU µs per message",
        ">delivered p50 ms",
    ];
    fn cells(&self) -> Vec<String> {
        let report = &self.report;
        let reached = report.e2e_msgs_s.unwrap_or(report.acked_msgs_s);
        let latency = report.e2e_latency.or(report.ack_latency);
        let latencies = latency.map_or([0.0; 4], |latency| {
            [
                latency.p50_ms,
                latency.p99_ms,
                latency.p999_ms,
                latency.max_ms,
            ]
        });
        let figures = [self.rate as f64, reached].into_iter().chain(latencies);
        let figures = figures.chain([report.machine_cpu_us_per_msg]);
        let delivered = report
            .delivery_latency
            .map(|latency| format_figure(latency.p50_ms));
        let cells = figures
            .map(format_figure)
            .chain([delivered.unwrap_or_default()]);
        cells.collect()
    }
}

impl Card for Sweep {
    fn properties(&self) -> Vec<(&'static str, String)> {
        self.fastest.properties()
    }

    fn below(&self) -> Option<String> {
        let mut parts = vec![ordo_format::table(&self.rates)];
        if self.fastest.e2e_latency.is_some() {
            let text = "The columns p50 to max are the time until a message was acknowledged.";
            parts.push(text.to_owned());
        }
        let problems = self.rates.iter().flat_map(|run| &run.report.problems);
        parts.extend(problems.map(|problem| format!("FAILED: {problem}")));
        if self.is_ok() {
            parts.push(format!("The plot is in {}.", self.plot.display()));
        }
        Some(parts.join("\n\n"))
    }
}

#[cfg(test)]
mod tests {

    use std::collections::BTreeMap;

    use super::super::latency::LatencySummary;
    use super::*;

    #[test]
    fn rates_go_from_ten_to_the_highest() {
        let expected = [
            10, 30, 100, 300, 1_000, 3_000, 5_000, 7_000, 8_000, 9_000, 10_000,
        ];
        assert_eq!(rates(10_000.0), expected);
        assert_eq!(rates(25.0), [10, 13, 18, 20, 23, 25]);
        assert_eq!(rates(0.2), [1]);
    }

    #[test]
    fn the_plot_has_a_line_for_each_latency_that_was_measured() {
        let at = |rate, ms| {
            let latency = LatencySummary {
                p50_ms: ms,
                p90_ms: ms,
                p99_ms: 2.0 * ms,
                p999_ms: 3.0 * ms,
                max_ms: 4.0 * ms,
            };
            let report = Report {
                options: Vec::new(),
                preload: None,
                e2e_msgs_s: None,
                acked_msgs_s: 1.0,
                quarters_msgs_s: Vec::new(),
                ack_latency: Some(latency),
                delivery_latency: None,
                e2e_latency: None,
                standstill: None,
                machine_cpu_us_per_msg: 1.0,
                cpu_us_per_msg: BTreeMap::new(),
                core_percent: BTreeMap::new(),
                rss_mib: BTreeMap::new(),
                disk_bytes_per_msg: BTreeMap::new(),
                compaction_bytes_per_msg: BTreeMap::new(),
                entries_per_msg: None,
                fsyncs_per_msg: None,
                commands_per_entry: None,
                delivered: 0,
                skipped: 0,
                ok: true,
                problems: Vec::new(),
                limits: Vec::new(),
            };
            AtRate { rate, report }
        };
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("plot.svg");
        plot(&path, &[at(10, 1.5), at(100, 0.0), at(10_000, 20.0)]).unwrap();
        let plot = std::fs::read_to_string(path).unwrap();
        assert!(plot.ends_with("</svg>\n"), "{plot}");
        assert!(plot.contains("accepted, p99") && !plot.contains("acknowledged, p99"));
        assert!(plot.contains("messages per second"), "{plot}");
    }
}
