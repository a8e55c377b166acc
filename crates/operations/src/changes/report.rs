//! The report of what a change plan did, or would do in a dry run.

use ordo_client::Reason;
use ordo_format::escape::one_line;
use ordo_wire::units::counted;
use serde::Serialize;
use utoipa::ToSchema;

/// Limits for the human-readable report: groups per action, names per group, and failures.
const GROUPS_SHOWN: usize = 20;
const NAMES_SHOWN: usize = 5;
const FAILURES_SHOWN: usize = 20;

/// The failure reason for an update that would delete data only because the file omits a setting. The planner detects
/// this, not the cluster.
pub const OMITTED_SETTING: &str = "OMITTED_SETTING";

/// The outcome of changes to many interfaces.
#[derive(Clone, Debug, Default, Serialize, ToSchema)]
#[schema(as = ChangeReport)]
pub struct Report {
    /// True if nothing was changed, and the other fields say what would happen.
    pub dry_run: bool,
    /// The id of the plan. A request with this `plan_id` is refused if it would do anything else.
    pub plan_id: String,
    /// Number of created interfaces.
    pub created: u64,
    /// Number of updated interfaces.
    pub updated: u64,
    /// Number of deleted interfaces.
    pub deleted: u64,
    /// Number of interfaces that already had their settings.
    pub unchanged: u64,
    /// Number of interfaces that the file does not declare, and that only pruning would delete.
    pub undeclared: u64,
    /// Number of changes that failed.
    pub failed: u64,
    /// The successful changes, grouped where they are equal: first deletions, then updates, then creations.
    pub groups: Vec<ChangeGroup>,
    /// The changes that failed.
    pub failures: Vec<ChangeFailure>,
    /// Warnings about data that the successful changes remove, such as kept payloads, and about requested changes that
    /// have no effect.
    pub warnings: Vec<ChangeWarning>,
    /// Human-readable notes on the rows of a CSV file that declare no interface, or that may declare one by mistake.
    pub notes: Vec<String>,
}

/// A warning about interfaces that lose the same kind of data, or on which the same requested change has no effect.
#[derive(Clone, Debug, Serialize, ToSchema)]
pub struct ChangeWarning {
    /// A human-readable description of the change, and of any data that it removes.
    pub text: String,
    /// Names of the interfaces.
    pub interfaces: Vec<String>,
}

/// What happens to an interface.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, ToSchema)]
#[serde(rename_all = "lowercase")]
#[schema(as = ChangeAction)]
pub enum Action {
    /// It is deleted.
    Delete,
    /// Its settings change.
    Update,
    /// It is created.
    Create,
}

/// Interfaces with the same change.
#[derive(Clone, Debug, Serialize, ToSchema)]
pub struct ChangeGroup {
    /// What happens to the interfaces.
    pub action: Action,
    /// The settings that differ from the previous ones, or from the defaults for new interfaces.
    pub changes: Vec<String>,
    /// Names of the interfaces.
    pub interfaces: Vec<String>,
}

/// A change that failed, or would fail.
#[derive(Clone, Debug, Serialize, ToSchema)]
pub struct ChangeFailure {
    /// Name of the interface.
    pub interface: String,
    /// The line of the file that declares the interface, if there is one.
    pub line: Option<usize>,
    /// What was to happen to the interface.
    pub action: Action,
    /// The protocol's reason, such as `REASON_NOT_DRAINED`, or `OMITTED_SETTING`.
    pub reason: String,
    /// A human-readable explanation of the failure.
    pub error: String,
}

impl Report {
    pub(super) fn add(&mut self, group: ChangeGroup) {
        let count = match group.action {
            Action::Delete => &mut self.deleted,
            Action::Update => &mut self.updated,
            Action::Create => &mut self.created,
        };
        *count += group.interfaces.len() as u64;
        self.groups.push(group);
    }

    pub(super) fn fail(
        &mut self,
        interface: &str,
        line: Option<usize>,
        action: Action,
        reason: &str,
        error: String,
    ) {
        self.failed += 1;
        self.failures.push(ChangeFailure {
            interface: interface.to_owned(),
            line,
            action,
            reason: reason.to_owned(),
            error,
        });
    }

    /// Returns true if any change failed for this reason.
    pub fn has_failure(&self, reason: Reason) -> bool {
        self.failures
            .iter()
            .any(|failure| failure.reason == reason.as_str_name())
    }

    /// Returns true if any change was refused because the file omits a setting.
    pub fn has_omitted_setting(&self) -> bool {
        self.failures
            .iter()
            .any(|failure| failure.reason == OMITTED_SETTING)
    }

    /// Formats the warnings as human-readable lines. The number of lines is bounded, however many interfaces are
    /// affected.
    pub fn warning_lines(&self) -> Vec<String> {
        let line = |warning: &ChangeWarning| {
            format!(
                "warning: {}: {}",
                some_names(&warning.interfaces),
                warning.text
            )
        };
        let mut lines: Vec<String> = self.warnings.iter().take(GROUPS_SHOWN).map(line).collect();
        if self.warnings.len() > GROUPS_SHOWN {
            let more = self.warnings.len() - GROUPS_SHOWN;
            lines.push(format!("warning: and {more} more; `-o json` lists all"));
        }
        lines
    }

    /// Returns true if any change was made or has an unknown outcome.
    pub fn may_have_changed(&self) -> bool {
        !self.dry_run && (!self.groups.is_empty() || self.has_failure(Reason::OutcomeUnknown))
    }

    /// Formats the differences, the failures and a summary as human-readable text. The length is bounded, however many
    /// interfaces are affected.
    pub fn text(&self) -> String {
        let mut lines = Vec::new();
        for groups in self.groups.chunk_by(|a, b| a.action == b.action) {
            let (shown, others) = groups.split_at(groups.len().min(GROUPS_SHOWN));
            for group in shown {
                lines.push(group.heading());
                lines.extend(group.changes.iter().map(|change| format!("    {change}")));
            }
            if let Some(first) = others.first() {
                let count: usize = others.iter().map(|group| group.interfaces.len()).sum();
                let (sign, verb) = first.action.words();
                lines.push(format!(
                    "{sign} {verb} {count} more with other settings; `-o json` lists all"
                ));
            }
        }
        lines.extend(
            self.failures
                .iter()
                .take(FAILURES_SHOWN)
                .map(ChangeFailure::sentence),
        );
        if self.failures.len() > FAILURES_SHOWN {
            let more = self.failures.len() - FAILURES_SHOWN;
            lines.push(format!("! and {more} more; `-o json` lists all"));
        }
        if !lines.is_empty() {
            lines.push(String::new());
        }
        lines.push(self.summary());
        lines
            .iter()
            .map(|line| one_line(line))
            .collect::<Vec<_>>()
            .join("\n")
    }

    /// Formats the counts of created, updated, deleted, failed and unchanged interfaces in one line.
    pub fn summary(&self) -> String {
        let counts = [
            (self.created, "created", "to create"),
            (self.updated, "updated", "to update"),
            (self.deleted, "deleted", "to delete"),
            (self.failed, "failed", "refused"),
            (self.unchanged, "unchanged", "unchanged"),
        ];
        let counts = counts.into_iter().filter(|(count, ..)| *count > 0);
        let counts = counts.map(|(count, done, planned)| {
            format!("{count} {}", if self.dry_run { planned } else { done })
        });
        let counts = counts.collect::<Vec<_>>().join(", ");
        match (self.groups.is_empty() && self.failed == 0, self.dry_run) {
            (true, _) if counts.is_empty() => "nothing to change".to_owned(),
            (true, _) => format!("nothing to change: {counts}"),
            (false, true) => format!("{counts}; nothing was changed"),
            (false, false) => counts,
        }
    }
}

impl Action {
    /// Returns the action's diff marker and verb.
    const fn words(self) -> (char, &'static str) {
        match self {
            Self::Delete => ('-', "delete"),
            Self::Update => ('~', "update"),
            Self::Create => ('+', "create"),
        }
    }
}

impl ChangeGroup {
    fn heading(&self) -> String {
        let (sign, verb) = self.action.words();
        let count = counted(self.interfaces.len() as u64, "interface");
        format!("{sign} {verb} {count}: {}", some_names(&self.interfaces))
    }
}

fn some_names(all: &[String]) -> String {
    let names = all[..all.len().min(NAMES_SHOWN)].join(", ");
    match all.len().saturating_sub(NAMES_SHOWN) {
        0 => names,
        more => format!("{names} and {more} more"),
    }
}

impl ChangeFailure {
    fn sentence(&self) -> String {
        let line = self
            .line
            .map_or_else(String::new, |line| format!(" (line {line})"));
        format!(
            "! cannot {} {}{line}: {}",
            self.action.words().1,
            self.interface,
            self.error
        )
    }
}
