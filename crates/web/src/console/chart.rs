//! Computes the geometry of the overview page's charts, which `chart.html` draws as SVG. Positions are percentages of
//! the plot area.

use std::collections::BTreeMap;

use ordo_client::proto::ActivitySample;
use ordo_wire::units::span;
use serde::Serialize;

use super::filters::{number, rate};

const MINUTE_MS: u64 = 60_000;

/// The time spans that a chart may cover, as (span in minutes, minutes between ticks).
const WINDOWS: [(u64, u64); 6] = [(5, 1), (10, 2), (15, 3), (20, 5), (30, 5), (60, 15)];

/// Number of equal time buckets, called columns, into which a chart merges the samples.
const COLUMNS: u64 = 60;

#[derive(Serialize)]
pub(super) struct Chart {
    title: &'static str,
    unit: &'static str,
    minutes: u64,
    lines: Vec<Line>,
    values: Vec<Tick>,
    times: Vec<TimeTick>,
    columns: Vec<Column>,
}

#[derive(Serialize)]
struct Line {
    name: &'static str,
    /// The SVG path data of the line; empty if the series has no values.
    path: String,
    area: String,
    latest: String,
    peak: String,
}

#[derive(Serialize)]
struct Tick {
    at: String,
    label: String,
}

#[derive(Serialize)]
struct TimeTick {
    at: String,
    at_ms: u64,
    label: String,
}

/// The hover area of one time bucket in a chart, with the text of its tooltip.
#[derive(Serialize)]
struct Column {
    from: String,
    at_ms: u64,
    text: String,
}

#[derive(Clone, Copy)]
enum ChartMeasure {
    Rate,
    Count,
    Latency,
}

type Series = (&'static str, fn(&ActivitySample) -> Option<f64>);

/// The activity samples of a chart's time span, grouped into time buckets (columns). Buckets are aligned to the wall
/// clock, so that the lines keep their shape as the chart scrolls.
struct ChartWindow<'a> {
    minutes: u64,
    tick_ms: u64,
    column_ms: u64,
    last_column: u64,
    samples: BTreeMap<u64, Vec<&'a ActivitySample>>,
    latest: &'a ActivitySample,
}

/// Builds the throughput, backlog and latency charts. Returns no charts if there are no samples.
pub(super) fn charts(samples: &[ActivitySample]) -> Vec<Chart> {
    let Some(window) = ChartWindow::of(samples) else {
        return Vec::new();
    };
    let throughput: [Series; 2] = [
        ("Accepted", |sample| Some(sample.accepted_per_second)),
        ("Delivered", |sample| Some(sample.delivered_per_second)),
    ];
    let backlog: [Series; 2] = [
        ("Unreleased", |sample| Some(sample.unreleased as f64)),
        ("Undelivered", |sample| {
            Some((sample.backlog + sample.parked) as f64)
        }),
    ];
    let latency: [Series; 2] = [
        ("Median", |sample| sample.latency_p50_ms),
        ("99th percentile", |sample| sample.latency_p99_ms),
    ];
    vec![
        window.chart("Throughput", ChartMeasure::Rate, throughput),
        window.chart("Backlog", ChartMeasure::Count, backlog),
        window.chart("Latency", ChartMeasure::Latency, latency),
    ]
}

impl ChartMeasure {
    fn unit(self) -> &'static str {
        match self {
            Self::Rate => "messages per second",
            Self::Count => "messages",
            Self::Latency => "ingest to delivery",
        }
    }

    /// Merges the values of one time bucket: the mean for rates, and the maximum for counts and latencies.
    fn merge(self, values: &[f64]) -> Option<f64> {
        let worst = values.iter().copied().reduce(f64::max)?;
        Some(match self {
            Self::Rate => values.iter().sum::<f64>() / values.len() as f64,
            Self::Count | Self::Latency => worst,
        })
    }

    fn text(self, value: Option<f64>) -> String {
        match (self, value) {
            (_, None) => "–".to_owned(),
            (Self::Rate, Some(value)) => format!("{}/s", rate(value)),
            (Self::Count, Some(value)) => number(value as u64),
            (Self::Latency, Some(ms @ ..10.0)) => format!("{ms:.1} ms"),
            (Self::Latency, Some(ms)) => span(ms.round() as u64),
        }
    }

    /// Returns a round upper bound for the y axis that is at least `peak`, and the axis ticks.
    fn axis(self, peak: f64) -> (f64, Vec<Tick>) {
        let (unit, suffix) = match (self, peak) {
            (Self::Latency, 7.2e6..) => (3.6e6, " h"),
            (Self::Latency, 1.2e5..) => (6e4, " min"),
            (Self::Latency, 800.0..) => (1e3, " s"),
            (Self::Latency, _) => (1.0, " ms"),
            (_, 1e6..) => (1e6, "M"),
            (_, 1e3..) => (1e3, "k"),
            _ => (1.0, ""),
        };
        let needed = (peak / unit).max(2.0);
        let magnitude = 10f64.powf(needed.log10().floor());
        let mut tops = [1.0, 2.0, 4.0, 6.0, 8.0].into_iter();
        let top = magnitude * tops.find(|top| top * magnitude >= needed).unwrap_or(10.0);
        let tick = |at: u8, label: String| Tick {
            at: at.to_string(),
            label,
        };
        let ticks = vec![
            tick(0, format!("{}{suffix}", rate(top))),
            tick(50, format!("{}{suffix}", rate(top / 2.0))),
            tick(100, "0".to_owned()),
        ];
        (top * unit, ticks)
    }
}

impl<'a> ChartWindow<'a> {
    fn of(samples: &'a [ActivitySample]) -> Option<Self> {
        let first = samples.first()?;
        let latest = samples.last()?;
        let covered_ms = latest.at_ms.saturating_sub(first.at_ms);
        let mut windows = WINDOWS.into_iter();
        let fitting = windows.find(|(minutes, _)| minutes * MINUTE_MS >= covered_ms);
        let (minutes, tick_minutes) = fitting.unwrap_or(WINDOWS[WINDOWS.len() - 1]);
        let column_ms = minutes * MINUTE_MS / COLUMNS;
        let last_column = latest.at_ms / column_ms;
        let mut columns: BTreeMap<u64, Vec<_>> = BTreeMap::new();
        for sample in samples {
            let column = sample.at_ms / column_ms;
            if column <= last_column && last_column - column <= COLUMNS {
                columns.entry(column).or_default().push(sample);
            }
        }
        Some(Self {
            minutes,
            tick_ms: tick_minutes * MINUTE_MS,
            column_ms,
            last_column,
            samples: columns,
            latest,
        })
    }

    fn x(&self, column: u64) -> f64 {
        100.0 - (self.last_column - column) as f64 * 100.0 / COLUMNS as f64
    }

    fn chart(&self, title: &'static str, measure: ChartMeasure, series: [Series; 2]) -> Chart {
        let points = series.map(|(_, value)| {
            let merged = self.samples.iter().filter_map(|(column, samples)| {
                let values = samples.iter().filter_map(|sample| value(sample));
                let values: Vec<f64> = values.filter(|value| value.is_finite()).collect();
                Some((*column, measure.merge(&values)?))
            });
            merged.collect::<BTreeMap<u64, f64>>()
        });
        let all = points.iter().flat_map(BTreeMap::values);
        let (top, values) = measure.axis(all.copied().fold(0.0, f64::max));
        let lines = series.iter().zip(&points).map(|((name, value), points)| {
            let (path, area) = self.paths(points, top);
            Line {
                name,
                path,
                area,
                latest: measure.text(value(self.latest)),
                peak: measure.text(points.values().copied().reduce(f64::max)),
            }
        });
        let columns = self.samples.keys().map(|column| {
            let at_ms = column * self.column_ms;
            let mut text = format!("{} UTC", clock(at_ms));
            for ((name, _), points) in series.iter().zip(&points) {
                text += &format!("\n{name}: {}", measure.text(points.get(column).copied()));
            }
            let from = format!("{:.1}", self.x(*column) - 50.0 / COLUMNS as f64);
            Column { from, at_ms, text }
        });
        Chart {
            title,
            unit: measure.unit(),
            minutes: self.minutes,
            lines: lines.collect(),
            values,
            times: self.times(),
            columns: columns.collect(),
        }
    }

    /// Returns the SVG path data of the line through `points` and of the area under the line. Both have a gap where two
    /// or more consecutive columns have no value.
    fn paths(&self, points: &BTreeMap<u64, f64>, top: f64) -> (String, String) {
        let points: Vec<(u64, f64)> = points.iter().map(|(at, value)| (*at, *value)).collect();
        let mut path = String::new();
        let mut area = String::new();
        for run in points.chunk_by(|one, next| next.0 - one.0 <= 2) {
            let corners = run.iter().map(|(column, value)| {
                format!("{:.1} {:.1}", self.x(*column), 100.0 - 100.0 * value / top)
            });
            let line = corners.collect::<Vec<_>>().join("L");
            // `h0` adds a zero-length segment, which makes an isolated point visible.
            path += &format!("M{line}h0");
            area += &format!("M{line}V100H{:.1}z", self.x(run[0].0));
        }
        (path, area)
    }

    fn times(&self) -> Vec<TimeTick> {
        let columns = self.last_column.saturating_sub(COLUMNS - 2)..self.last_column;
        let ticks = columns.filter(|column| (column * self.column_ms).is_multiple_of(self.tick_ms));
        let ticks = ticks.map(|column| TimeTick {
            at: format!("{:.1}", self.x(column)),
            at_ms: column * self.column_ms,
            label: clock(column * self.column_ms)[..5].to_owned(),
        });
        ticks.collect()
    }
}

/// Formats the time of day in UTC as `HH:MM:SS`.
fn clock(unix_ms: u64) -> String {
    let seconds = unix_ms / 1_000 % 86_400;
    let hour = seconds / 3_600;
    let minute = seconds / 60 % 60;
    let second = seconds % 60;
    format!("{hour:02}:{minute:02}:{second:02}")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn sample(second: u64, latency_ms: Option<f64>) -> ActivitySample {
        ActivitySample {
            at_ms: 86_400_000 + second * 1_000,
            latency_p50_ms: latency_ms,
            ..ActivitySample::default()
        }
    }

    #[test]
    fn an_axis_ends_at_a_round_value_above_the_peak() {
        for (measure, peak, top, label) in [
            (ChartMeasure::Count, 0.0, 2.0, "2"),
            (ChartMeasure::Rate, 130.0, 200.0, "200"),
            (ChartMeasure::Count, 81_000.0, 100_000.0, "100k"),
            (ChartMeasure::Latency, 300_000.0, 360_000.0, "6 min"),
        ] {
            let (found, ticks) = measure.axis(peak);
            assert_eq!((found.round(), ticks[0].label.as_str()), (top, label));
        }
    }

    #[test]
    fn a_line_has_a_gap_where_nothing_was_measured() {
        let samples = [
            sample(0, Some(4.0)),
            sample(15, None),
            sample(30, Some(2.0)),
        ];
        let latency = &charts(&samples)[2];
        assert_eq!(latency.minutes, 5);
        assert_eq!(latency.lines[0].path, "M90.0 0.0h0M100.0 50.0h0");
        assert_eq!(latency.lines[0].latest, "2.0 ms");
        assert_eq!(latency.lines[1].path, "");
        assert!(charts(&[]).is_empty());
    }

    #[test]
    fn parked_messages_are_undelivered() {
        let mut samples = [sample(0, None)];
        samples[0].backlog = 2;
        samples[0].parked = 3;
        assert_eq!(charts(&samples)[1].lines[1].latest, "5");
    }

    #[test]
    fn a_short_peak_survives_the_merging_of_an_hour() {
        let mut samples: Vec<_> = (0..720).map(|index| sample(index * 5, None)).collect();
        samples[301].backlog = 1_234;
        let backlog = &charts(&samples)[1];
        assert_eq!((backlog.minutes, backlog.columns.len()), (60, 60));
        assert_eq!(backlog.lines[1].peak, "1,234");
        assert_eq!(backlog.times[1].label, "00:30");
    }
}
