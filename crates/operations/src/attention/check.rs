//! The cluster's health as the result of a monitoring plugin, in the format that Nagios and Icinga read.

use ordo_format::escape::one_line;
use ordo_wire::units::counted;

use super::{Attention, Severity};

/// The state that a monitoring plugin reports. The discriminant is the plugin's exit status.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(u8)]
pub enum CheckState {
    /// No problem, or only notices.
    Ok = 0,
    /// The worst problem is a warning.
    Warning = 1,
    /// A problem is critical, or no node answers.
    Critical = 2,
    /// The check could not be performed.
    Unknown = 3,
}

/// The result of a monitoring plugin: a state and one line of explanation.
#[derive(Debug)]
pub struct MonitoringCheck {
    /// The state, which is also the plugin's exit status.
    pub state: CheckState,
    /// The line to print, with any performance data after a `|`.
    pub line: String,
}

impl MonitoringCheck {
    /// Creates a monitoring plugin result without performance data.
    pub fn new(state: CheckState, text: &str) -> Self {
        let word = match state {
            CheckState::Ok => "OK",
            CheckState::Warning => "WARNING",
            CheckState::Critical => "CRITICAL",
            CheckState::Unknown => "UNKNOWN",
        };
        // In the plugin format, `|` starts the performance data. Replace it, because HL7 error texts often contain it.
        let line = format!("ORDO {word} - {}", one_line(text).replace('|', "¦"));
        Self { state, line }
    }
}

impl From<&Attention> for MonitoringCheck {
    fn from(attention: &Attention) -> Self {
        let state = match attention.severity {
            None | Some(Severity::Notice) => CheckState::Ok,
            Some(Severity::Warning) => CheckState::Warning,
            Some(Severity::Critical) => CheckState::Critical,
        };
        let shown = attention.shown();
        let others = shown.len().saturating_sub(1) as u64 + attention.problems_omitted;
        let worst = if state == CheckState::Ok {
            None
        } else {
            shown.first()
        };
        let text = match worst {
            None => attention.summary(),
            Some(worst) if others == 0 => worst.sentence.clone(),
            Some(worst) => format!(
                "{} (and {})",
                worst.sentence,
                counted(others, "more problem")
            ),
        };
        let mut data = vec![
            ("critical", attention.count(Severity::Critical)),
            ("warning", attention.count(Severity::Warning)),
            ("nodes_up", attention.nodes_up() as u64),
        ];
        if let Some(totals) = attention.totals {
            data.extend([
                ("interfaces", totals.interfaces),
                ("troubled", totals.troubled),
                ("unreleased", totals.unreleased),
                ("backlog", totals.backlog),
                ("dead_letters", totals.dead_letters),
            ]);
        }
        let tolerance = attention.cluster.tolerance;
        data.extend(tolerance.map(|tolerance| ("tolerated_failures", tolerance.failures as u64)));
        let mut check = Self::new(state, &text);
        check.line += " |";
        for (label, value) in data {
            check.line += &format!(" {label}={value};;;0");
        }
        check
    }
}
