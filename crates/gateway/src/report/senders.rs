//! Tracks the senders whose messages do not get through, to warn of them in the gateway's report.
//!
//! A *pass* is the opposite event: a sender's message or connection is accepted, which ends the warnings about that
//! sender's repeated refusals or duplicates. While no sender has a problem, a pass costs only one atomic read.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use ordo_wire::gateway_report::{
    KINDS, SENDER_WARNING_LASTS, SUBJECTS_MAX, age_ms, ends_with_pass,
};
use ordo_wire::v1::{
    ClusterProblemKind as Kind, GatewayWarning, ReportGatewayResponse, SenderPass,
};
use parking_lot::{Mutex, MutexGuard};
use tokio::time::Instant;

use super::WarningSubject;

/// The number of consecutive refusals, or of duplicates of one message, that raises a warning about a sender.
const WARNING_THRESHOLD: usize = 3;
/// How many of a sender's latest duplicates are remembered. One is not enough, because a sender may cycle through
/// several messages.
const REPEATS_COMPARED: usize = 64;
/// Maximum number of tracked sender problems. The oldest is evicted first, and problems that have raised a warning are
/// evicted last.
const PROBLEMS_MAX: usize = 4_096;
/// How long the gateway remembers that a sender's message or connection was accepted, in case the leader turns out to
/// have a warning about that sender.
const PASS_KEPT_FOR: Duration = Duration::from_secs(60);
/// Maximum number of senders whose last success is remembered, apart from those about which the leader is warning.
const PASSES_MAX: usize = 65_536;

/// Tracks the senders that are refused or keep sending duplicates, and which of them have been accepted since.
pub(crate) struct SenderProblems {
    table: Mutex<SenderProblemTable>,
    /// Whether successfully accepted messages must be recorded. False while no such success could end a sender's
    /// problem, either here or at the leader, which lets the hot path skip the lock.
    needs_passes: AtomicBool,
}

#[derive(Default)]
struct SenderProblemTable {
    problems: BTreeMap<(WarningSubject, Kind), SenderProblem>,
    /// When a message or a connection from each sender was last accepted.
    passes: BTreeMap<WarningSubject, Instant>,
    /// The senders about which the leader has a warning. This includes warnings that were raised before this gateway
    /// started.
    warned_by_leader: BTreeSet<WarningSubject>,
}

struct SenderProblem {
    last_at: Instant,
    /// The latest occurrences, newest first: the sender's hash for a refusal, or the message's hash for a duplicate.
    /// Enough equal entries raise a warning.
    occurrences: VecDeque<WarningSubject>,
    /// The text of the warning. `None` until there are enough occurrences to raise one.
    warning: Option<String>,
}

impl Default for SenderProblems {
    fn default() -> Self {
        Self {
            table: Mutex::default(),
            needs_passes: AtomicBool::new(true),
        }
    }
}

impl SenderProblems {
    /// Records a refusal that the sender gets no reply about. A single such refusal raises a warning.
    pub(crate) fn refused_silently(&self, sender: WarningSubject, text: String) {
        self.record((sender, Kind::GatewayUnnoticedRefusal), sender, 1, text);
    }

    /// Records a refusal that the sender is told about. Only repeated refusals raise a warning.
    pub(crate) fn refused(&self, sender: WarningSubject, text: String) {
        self.record(
            (sender, Kind::GatewayRepeatedRefusals),
            sender,
            WARNING_THRESHOLD,
            text,
        );
    }

    /// Records a repeated control id that gets no reply, and returns how often it was repeated since the sender's last
    /// new one. Several repeats raise a warning.
    pub(crate) fn repeated(
        &self,
        sender: WarningSubject,
        message: WarningSubject,
        text: String,
    ) -> usize {
        let key = (sender, Kind::GatewayUnansweredRepeats);
        self.record(key, message, WARNING_THRESHOLD, text)
    }

    /// Records that a sender's message or connection was accepted, which ends the warnings about its repeated refusals
    /// or duplicates. `subjects` computes the sender's hashes, and is called only if some problem could end.
    pub(crate) fn passed<S: IntoIterator<Item = WarningSubject>>(
        &self,
        subjects: impl FnOnce() -> S,
    ) {
        if !self.needs_passes.load(Ordering::Relaxed) {
            return;
        }
        let now = Instant::now();
        let subjects = subjects();
        let mut table = self.table();
        for subject in subjects {
            table.end_problems(subject, now);
            if table.passes.len() < PASSES_MAX || table.warned_by_leader.contains(&subject) {
                table.passes.insert(subject, now);
            }
        }
    }

    fn record(
        &self,
        key: (WarningSubject, Kind),
        occurrence: WarningSubject,
        warned_from: usize,
        text: String,
    ) -> usize {
        let last_at = Instant::now();
        let mut table = self.table();
        self.needs_passes.store(true, Ordering::Relaxed);
        let troubles = &mut table.problems;
        if troubles.len() >= PROBLEMS_MAX && !troubles.contains_key(&key) {
            let oldest = (troubles.iter()).min_by_key(|(_, it)| (it.warning.is_some(), it.last_at));
            let oldest = *oldest.expect("the table is full").0;
            troubles.remove(&oldest);
        }
        let trouble = troubles.entry(key).or_insert_with(|| SenderProblem {
            last_at,
            occurrences: VecDeque::new(),
            warning: None,
        });
        trouble.last_at = last_at;
        trouble.occurrences.truncate(REPEATS_COMPARED - 1);
        trouble.occurrences.push_front(occurrence);
        let equal = trouble.occurrences.iter().filter(|it| **it == occurrence);
        let count = equal.count();
        if trouble.warning.is_some() || count >= warned_from {
            // Log only the warning about duplicates, because each refusal is already logged when it happens.
            if trouble.warning.is_none() && key.1 == Kind::GatewayUnansweredRepeats {
                tracing::warn!("{text}");
            }
            trouble.warning = Some(text);
        }
        count
    }

    /// Drops expired entries. Returns the current warnings, and the latest success of each sender about which the
    /// leader is warning.
    pub(crate) fn report(&self) -> (Vec<GatewayWarning>, Vec<SenderPass>) {
        let table = &mut *self.table();
        (table.problems).retain(|_, trouble| trouble.last_at.elapsed() < SENDER_WARNING_LASTS);
        let warned = &table.warned_by_leader;
        (table.passes)
            .retain(|subject, at| warned.contains(subject) || at.elapsed() < PASS_KEPT_FOR);
        let warnings = table
            .problems
            .iter()
            .filter_map(|((subject, kind), trouble)| {
                Some(subject.warning(*kind, trouble.warning.as_ref()?, trouble.last_at.elapsed()))
            });
        let passes = warned.iter().filter_map(|subject| {
            Some(SenderPass {
                subject: subject.0,
                age_ms: age_ms(table.passes.get(subject)?.elapsed()),
            })
        });
        (warnings.collect(), passes.take(SUBJECTS_MAX).collect())
    }

    pub(super) fn take_response(&self, response: &ReportGatewayResponse) {
        let mut table = self.table();
        table.warned_by_leader = response
            .warned_subjects
            .iter()
            .copied()
            .map(WarningSubject)
            .collect();
        for pass in &response.passes {
            if let Some(at) = Instant::now().checked_sub(Duration::from_millis(pass.age_ms)) {
                table.end_problems(WarningSubject(pass.subject), at);
            }
        }
        let has_troubles = table.problems.keys().any(|(_, kind)| ends_with_pass(*kind));
        let needs_passes = has_troubles || !table.warned_by_leader.is_empty();
        self.needs_passes.store(needs_passes, Ordering::Relaxed);
    }

    fn table(&self) -> MutexGuard<'_, SenderProblemTable> {
        self.table.lock()
    }
}

impl SenderProblemTable {
    fn end_problems(&mut self, sender: WarningSubject, passed_at: Instant) {
        for kind in KINDS.into_iter().filter(|kind| ends_with_pass(*kind)) {
            let key = (sender, kind);
            if self
                .problems
                .get(&key)
                .is_some_and(|it| it.last_at <= passed_at)
            {
                self.problems.remove(&key);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn kinds(senders: &SenderProblems) -> Vec<Kind> {
        senders
            .report()
            .0
            .iter()
            .map(GatewayWarning::kind)
            .collect()
    }

    #[tokio::test(start_paused = true)]
    async fn only_lasting_or_unnoticed_trouble_is_reported() {
        let senders = SenderProblems::default();
        let sender = WarningSubject(1);
        // A sender has occasional bad messages, and sends a day's messages again.
        for message in 0..100 {
            senders.refused(sender, String::new());
            senders.refused(sender, String::new());
            senders.passed(|| [sender]);
            senders.repeated(WarningSubject(2), WarningSubject(message), String::new());
        }
        assert_eq!(kinds(&senders), []);

        senders.refused_silently(sender, String::new());
        for turn in 0..2 * WARNING_THRESHOLD as u64 {
            senders.refused(sender, String::new());
            senders.repeated(sender, WarningSubject(turn % 2), String::new());
        }
        senders.passed(|| [WarningSubject(3)]);
        assert_eq!(kinds(&senders), KINDS[..3]);
        senders.passed(|| [sender]);
        assert_eq!(kinds(&senders), KINDS[..1]);
        tokio::time::advance(SENDER_WARNING_LASTS).await;
        assert_eq!(kinds(&senders), []);
    }

    #[tokio::test(start_paused = true)]
    async fn a_pass_right_after_a_restart_reaches_the_leader() {
        let senders = SenderProblems::default();
        senders.passed(|| [WarningSubject(1), WarningSubject(2)]);
        senders.take_response(&ReportGatewayResponse {
            warned_subjects: vec![2, 3],
            passes: Vec::new(),
        });
        let passes = senders.report().1;
        assert_eq!(
            passes,
            [SenderPass {
                subject: 2,
                age_ms: 0
            }]
        );
    }

    #[tokio::test(start_paused = true)]
    async fn single_refusals_of_many_senders_displace_no_warning() {
        let senders = SenderProblems::default();
        senders.refused_silently(WarningSubject(0), String::new());
        (1..PROBLEMS_MAX as u64 + 10)
            .for_each(|n| senders.refused(WarningSubject(n), String::new()));
        assert_eq!(senders.table().problems.len(), PROBLEMS_MAX);
        assert_eq!(kinds(&senders), KINDS[..1]);
    }
}
