//! Human-readable descriptions of a repair plan. *Effects* are the normal consequences of a repair; *warnings* are
//! reserved for the unusual.

use std::collections::BTreeMap;

use ordo_client::proto::{DestinationRepair, RepairKind, RepairReason, RepairSelection};
use ordo_wire::units::counted;

use super::RepairPlan;
use super::report::{EFFECTS, Findings, reason_text};
use crate::ORDER_UNKNOWN;

/// Maximum number of messages that one sentence names.
pub(super) const NAMED_MAX: usize = 5;

/// Formats the first few of `count` messages as ` (LAB #2, LAB #5 and others)`; empty if `messages` is empty.
pub(super) fn example_messages<'a>(
    messages: impl Iterator<Item = (&'a str, u64)>,
    count: u64,
) -> String {
    let first = messages
        .take(NAMED_MAX)
        .map(|(interface, sequence)| format!("{interface} #{sequence}"));
    let first: Vec<_> = first.collect();
    match first.len() as u64 {
        0 => String::new(),
        all if all == count => format!(" ({})", first.join(", ")),
        _ => format!(" ({} and others)", first.join(", ")),
    }
}

/// Extracts one category of later messages from a destination's plan, as `(count, first sequences)`.
type LaterMessagesAccessor = fn(&DestinationRepair) -> (u64, &[u64]);

const OUT_OF_ORDER: LaterMessagesAccessor =
    |counts| (counts.out_of_order, &counts.out_of_order_sequences);
const MOVED: LaterMessagesAccessor = |counts| (counts.moved, &counts.moved_sequences);

impl RepairPlan {
    /// Returns sentences about the messages that the repair leaves out or that are outdated (for example canceled or
    /// replaced), and about those that the search could not examine.
    pub fn findings(&self) -> Vec<String> {
        [self.findings_with(|_| true), self.notes.clone()].concat()
    }

    fn findings_with(&self, is_meant: impl Fn(RepairReason) -> bool) -> Vec<String> {
        EFFECTS
            .iter()
            .flat_map(|(_, start, list)| self.sentences(start, *list, &is_meant))
            .collect()
    }

    /// Returns sentences about the outdated (for example canceled or replaced) messages that are sent anyway, and about
    /// messages that could not be examined.
    pub fn outdated(&self) -> Vec<String> {
        self.outdated_with(|_| true)
    }

    fn outdated_with(&self, is_meant: impl Fn(RepairReason) -> bool) -> Vec<String> {
        let [.., (_, start, list)] = EFFECTS;
        [self.sentences(start, list, is_meant), self.notes.clone()].concat()
    }

    fn is_usual(&self, reason: RepairReason) -> bool {
        reason == RepairReason::LaterCopy
            || reason == RepairReason::SentAgain && self.repair.kind != RepairKind::Resend
    }

    fn sentences(
        &self,
        start: &str,
        list: Findings,
        is_meant: impl Fn(RepairReason) -> bool,
    ) -> Vec<String> {
        let mut by_reason = BTreeMap::<_, (u64, Vec<(&str, u64)>)>::new();
        for part in &self.parts {
            for finding in list(&part.response)
                .iter()
                .filter(|finding| is_meant(finding.reason()))
            {
                let (count, first) = by_reason.entry(finding.reason()).or_default();
                *count += finding.messages;
                let sequences = finding.sequences.iter().take(NAMED_MAX - first.len());
                first.extend(sequences.map(|sequence| (&*part.request.interface, *sequence)));
            }
        }
        by_reason
            .into_iter()
            .map(|(reason, (count, first))| {
                let which = example_messages(first.into_iter(), count);
                let cause = if reason == RepairReason::Replaced && self.repair.contents().is_some()
                {
                    "The edit overwrites a newer version than the one that was named".to_owned()
                } else {
                    format!("{start} {}", reason_text(reason))
                };
                format!("{cause}: {}{which}.", counted(count, "message"))
            })
            .collect()
    }

    /// Returns `(interface name, destination's plan)` for every destination of every interface that has no error.
    fn destinations(&self) -> impl Iterator<Item = (&str, &DestinationRepair)> {
        let parts = self.parts.iter().filter(|part| part.error.is_empty());
        parts.flat_map(|part| {
            let all = part.response.destinations.iter();
            all.map(|counts| (&*part.request.interface, counts))
        })
    }

    /// Sums `count` across interfaces by destination name, and formats a `sentence` for each nonzero sum.
    fn by_destination(
        &self,
        count: impl Fn(&DestinationRepair) -> u64,
        sentence: impl Fn(&str, u64) -> String,
    ) -> Vec<String> {
        let mut sums = BTreeMap::<&str, u64>::new();
        for (_, destination) in self.destinations() {
            *sums.entry(&destination.name).or_default() += count(destination);
        }
        sums.into_iter()
            .filter(|(_, sum)| *sum > 0)
            .map(|(name, sum)| sentence(name, sum))
            .collect()
    }

    /// Formats one warning about message order per destination. `sentence` receives the destination's name, the number
    /// of later messages that `later` selects, and a list of the first few.
    fn about_later(
        &self,
        later: LaterMessagesAccessor,
        sentence: fn(&str, u64, &str) -> String,
    ) -> Vec<String> {
        self.by_destination(
            |counts| later(counts).0,
            |name, count| {
                let own = self
                    .destinations()
                    .filter(|(_, counts)| counts.name == name);
                let messages = own.flat_map(|(interface, counts)| {
                    later(counts)
                        .1
                        .iter()
                        .map(move |sequence| (interface, *sequence))
                });
                sentence(name, count, &example_messages(messages, count))
            },
        )
    }

    /// Sums `count` over all interfaces and destinations.
    pub fn total(&self, count: fn(&DestinationRepair) -> u64) -> u64 {
        self.parts
            .iter()
            .map(|part| part.response.total(count))
            .sum()
    }

    /// Returns the number of messages to be sent that have no key.
    pub fn without_key(&self) -> u64 {
        self.parts
            .iter()
            .map(|part| part.response.without_key)
            .sum()
    }

    /// Returns sentences that describe what the receivers will get.
    pub fn effects(&self) -> Vec<String> {
        let mut effects = [
            self.by_destination(
                |counts| counts.already_delivered,
                |name, count| {
                    format!(
                        "{name} already has {count} of these messages, and gets them a \
                         second time."
                    )
                },
            ),
            self.by_destination(
                |counts| counts.withdrawn,
                |name, count| {
                    format!(
                        "{name} gets only the new version of {}.",
                        counted(count, "waiting, parked or failed message")
                    )
                },
            ),
            self.by_destination(
                |counts| counts.passed_before,
                |name, count| {
                    format!(
                        "{name} was not sent {count} of these messages before, and gets \
                         them only if the stages choose it now."
                    )
                },
            ),
            self.by_destination(
                |counts| counts.moved,
                |name, count| {
                    format!(
                        "{name} gets {} behind them. Those pass only the stages that they have left.{}",
                        counted(count, "later undelivered message"),
                        if self.repair.edit.as_ref().is_some_and(|edit| edit.from_original) {
                            " If their contents are wrong too, use `ordo resend --reprocess` with a time range."
                        } else {
                            ""
                        }
                    )
                },
            ),
            self.by_destination(
                |counts| counts.repeated,
                |name, count| {
                    format!(
                        "{name} also gets {} again, so that it ends in the right state.",
                        counted(count, "later delivered message")
                    )
                },
            ),
        ]
        .concat();
        let repair = &self.repair;
        if self.total(|counts| counts.already_delivered + counts.repeated) > 0 {
            effects.push(
                "Copies keep their control ids (MSH-10), so a receiver that \
                 discards duplicates may ignore them."
                    .to_owned(),
            );
        }
        if self.messages() > 0
            && (repair.kind == RepairKind::Reprocess || repair.redrives_original())
        {
            effects.push("The stages run again, so their side effects happen again.".to_owned());
            effects.push(
                "Ordo then compares their results with this preview, before a \
                 destination that is held now gets anything."
                    .to_owned(),
            );
        }
        let runs_stages = matches!(repair.kind, RepairKind::Redrive | RepairKind::Reprocess);
        if runs_stages && self.total(|counts| counts.repeated) > 0 {
            effects.push(
                "Later messages are repeated only at the destinations to which the stages send the earlier one."
                    .to_owned(),
            );
        }
        if repair.kind == RepairKind::Redrive && repair.contents().is_none() && self.messages() > 0
        {
            effects.push(
                "If a message has stages left to pass, they may still choose its \
                 destinations and key. To see that before it is sent, hold delivery first."
                    .to_owned(),
            );
        }
        if repair.contents().is_some() && self.messages() > self.without_key() {
            let text = if repair.key.is_empty() {
                "The message keeps its old key. If the edit changes the patient, set the key too."
            } else {
                "The message gets the new key. A receiver that has it under the old \
                 one is not told to remove it there."
            };
            effects.push(text.to_owned());
        }
        effects.extend(self.findings_with(|reason| self.is_usual(reason)));
        effects
    }

    fn disorder(&self) -> Vec<String> {
        let mut sentences = self.about_later(OUT_OF_ORDER, |name, count, which| {
            format!("Out of order: {name} has {} that it does not get again{which}. A canceled order can come back that way.", counted(count, "later message"))
        });
        let discarded: LaterMessagesAccessor =
            |counts| (counts.later_discarded, &counts.later_discarded_sequences);
        sentences.extend(self.about_later(discarded, |name, count, which| {
            format!("{name} does not get {} of the same keys that a stage or the receiver has finally rejected, or an operator has discarded{which}. A canceled order can come back that way. If a message was finally rejected only for lack of an earlier one, send it again too.", counted(count, "later message"))
        }));
        if self.total(|counts| counts.unknown_order) > 0 {
            sentences.push(ORDER_UNKNOWN.to_owned());
        }
        sentences
    }

    /// Returns warnings for the case that these dead letters are discarded instead of redriven: a corrected message
    /// from the sender would arrive after later messages with the same key.
    pub fn risks_of_corrections(&self) -> Vec<String> {
        let sentence = |name: &str, count, which: &str| {
            format!(
                "If the sender sends a corrected message, {name} gets that after {} of the same key{which}. A canceled \
                 order can come back that way. To restore the order, resend the later messages after the correction.",
                counted(count, "later message")
            )
        };
        [OUT_OF_ORDER, MOVED]
            .into_iter()
            .flat_map(|later| self.about_later(later, sentence))
            .collect()
    }

    /// Returns warnings if a selected message has no key, in which case the repair repeats all later messages,
    /// including those about other patients.
    fn keyless_repeats(&self) -> Vec<String> {
        if self.without_key() == 0 {
            return Vec::new();
        }
        self.by_destination(|counts| counts.repeated, |name, count| {
            format!(
                "A selected message has no key, so --repeat-later repeats all later ones of its interface, whatever \
                 they are about: {name} gets {} a second time.",
                counted(count, "other message")
            )
        })
    }

    /// Returns the warnings that an operator must accept: the repair repeats unrelated messages or, unless any order is
    /// accepted, may break the order within a key, undoes a decision, or sends a replaced version.
    pub fn risks(&self) -> Vec<String> {
        self.risks_with(|_| true)
    }

    /// Like [`Self::risks`], but without the outdated messages whose reason `is_meant` refuses.
    pub(crate) fn risks_with(&self, is_meant: fn(RepairReason) -> bool) -> Vec<String> {
        let mut risks = self.keyless_repeats();
        if !self.repair.order.out_of_order {
            risks.extend(self.disorder());
            let is_meant = |reason| reason != RepairReason::SentAgain && is_meant(reason);
            risks.extend(self.outdated_with(is_meant));
        }
        risks
    }

    /// Returns all warnings about the plan, that is, everything beyond the normal effects of a repair.
    pub fn warnings(&self) -> Vec<String> {
        let mut warnings = [
            self.by_destination(
                |counts| counts.possibly_delivered,
                |name, count| {
                    format!(
                        "{name} may have been sent {} before, and would then get them twice.",
                        counted(count, "unacknowledged message")
                    )
                },
            ),
            self.disorder(),
            self.about_later(
                |counts| {
                    (
                        counts.later_dead_letters,
                        &counts.later_dead_letter_sequences,
                    )
                },
                |name, count, which| {
                    format!(
                        "{name} still lacks {} of the same keys{which}; redrive those afterward. If one holds its \
                         key (see `ordo held`), resolve that first, or the copies may be parked behind it.",
                        counted(count, "later dead letter")
                    )
                },
            ),
            self.keyless_repeats(),
        ]
        .concat();
        let is_first = self
            .parts
            .iter()
            .all(|part| part.request.selection() != RepairSelection::Differing);
        if self.repair.kind == RepairKind::Reprocess && self.messages() > 0 && is_first {
            let all = self
                .parts
                .iter()
                .flat_map(|part| &part.response.destinations)
                .map(|counts| &counts.name);
            let named = &self.repair.destinations;
            let unnamed: std::collections::BTreeSet<_> = all
                .filter(|name| !named.is_empty() && !named.contains(name))
                .collect();
            warnings.extend(unnamed.into_iter().take(NAMED_MAX).map(|name| {
                format!(
                    "{name} is not named: what was released for it is not repaired, and \
                     a message that the stages now route only there may be filtered."
                )
            }));
        }
        warnings.extend(self.findings_with(|reason| !self.is_usual(reason)));
        warnings.extend(self.notes.iter().chain(&self.remarks).cloned());
        warnings
    }
}
