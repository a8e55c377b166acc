//! What the plan of a repair says to people. Effects are what any repair does; only what is unusual is a warning.

use std::collections::BTreeMap;

use ordo_client::proto::{DestinationRepair, RepairKind, RepairReason, RepairSelection};
use ordo_wire::units::counted;

use super::report::{EFFECTS, Findings, reason_text};
use super::{RepairPlan, before_level_6};
use crate::ORDER_UNKNOWN;

/// Messages that one sentence names.
const NAMED_MAX: usize = 5;

impl RepairPlan {
    /// Says what is left out or outdated, and what the search could not examine.
    pub fn findings(&self) -> Vec<String> {
        [self.findings_with(|_| true), self.notes.clone()].concat()
    }

    fn findings_with(&self, is_meant: impl Fn(RepairReason) -> bool) -> Vec<String> {
        EFFECTS
            .iter()
            .flat_map(|(_, start, list)| self.sentences(start, *list, &is_meant))
            .collect()
    }

    /// Says what is sent although it is outdated, and what could not be examined.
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
        let mut by_reason = BTreeMap::<_, (u64, Vec<String>)>::new();
        for part in &self.parts {
            for finding in list(&part.response)
                .iter()
                .filter(|finding| is_meant(finding.reason()))
            {
                let (count, named) = by_reason.entry(finding.reason()).or_default();
                *count += finding.messages;
                let sequences = finding.sequences.iter().take(NAMED_MAX - named.len());
                named.extend(
                    sequences.map(|sequence| format!("{} #{sequence}", part.request.interface)),
                );
            }
        }
        by_reason
            .into_iter()
            .map(|(reason, (count, named))| {
                let which = match named.len() as u64 {
                    0 => String::new(),
                    all if all == count => format!(" ({})", named.join(", ")),
                    _ => format!(" ({} and others)", named.join(", ")),
                };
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

    /// A sentence for each destination's name that has a count.
    fn by_destination(
        &self,
        count: fn(&DestinationRepair) -> u64,
        sentence: fn(&str, u64) -> String,
    ) -> Vec<String> {
        let mut sums = BTreeMap::<&str, u64>::new();
        for destination in self
            .parts
            .iter()
            .filter(|part| part.error.is_empty())
            .flat_map(|part| &part.response.destinations)
        {
            *sums.entry(&destination.name).or_default() += count(destination);
        }
        sums.into_iter()
            .filter(|(_, sum)| *sum > 0)
            .map(|(name, sum)| sentence(name, sum))
            .collect()
    }

    /// The sum of a count over all interfaces and destinations.
    pub fn total(&self, count: fn(&DestinationRepair) -> u64) -> u64 {
        self.parts
            .iter()
            .flat_map(|part| &part.response.destinations)
            .map(count)
            .sum()
    }

    /// Number of the messages that it sends and that have no key.
    pub fn without_key(&self) -> u64 {
        self.parts
            .iter()
            .map(|part| part.response.without_key)
            .sum()
    }

    /// Says what the receivers get.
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
                        "{name} gets {} behind them. Those pass only the stages that they have left.",
                        counted(count, "later undelivered message")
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
            if self.has_level_7 {
                effects.push(
                    "Ordo then compares their results with this preview, before a \
                     destination that is held now gets anything."
                        .to_owned(),
                );
            }
        }
        if repair.kind == RepairKind::Redrive && self.messages() > 0 {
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

    /// Warns of redriven messages that have no key, so that Ordo cannot tell which later messages belong behind them.
    /// Repeating all would double every later message of the interface.
    pub fn keyless_redrives(&self) -> Option<String> {
        (self.repair.kind == RepairKind::Redrive && self.without_key() > 0).then(|| {
            format!(
                "Possibly out of order: nothing is repeated after {} without a key, so a canceled order can come \
                 back. To restore the order, resend the delivered copy to each --destination with --repeat-later, \
                 which works only if the interface keeps payloads.",
                counted(self.without_key(), "message")
            )
        })
    }

    fn disorder(&self) -> Vec<String> {
        let mut sentences = self.by_destination(|counts| counts.out_of_order, |name, count| {
            format!("Out of order: {name} has {} of the same keys that it does not get again. A canceled order can come back that way.", counted(count, "later message"))
        });
        if self.total(|counts| counts.unknown_order) > 0 {
            sentences.push(ORDER_UNKNOWN.to_owned());
        }
        sentences
    }

    /// The warnings that it passes a later message, undoes a decision or sends a replaced version. Someone has to agree.
    pub fn risks(&self) -> Vec<String> {
        [
            self.disorder(),
            self.outdated_with(|reason| reason != RepairReason::SentAgain),
        ]
        .concat()
    }

    /// The same for a call that sends these messages without moving the later ones that still wait.
    pub fn risks_without_moves(&self) -> Vec<String> {
        let mut passed = self.by_destination(
            |counts| counts.moved,
            |name, count| {
                format!(
                    "Out of order: {name} first gets {} that may have the same keys.",
                    counted(count, "later undelivered message")
                )
            },
        );
        if self
            .parts
            .iter()
            .any(|part| part.response.stages_set_keys && part.response.without_key > 0)
        {
            passed.push(
                "Some of these messages have no key yet, so it is unknown whether \
                 they pass later ones of their keys."
                    .to_owned(),
            );
        }
        [passed, self.risks()].concat()
    }

    /// Says all that is unusual.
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
            self.by_destination(
                |counts| counts.later_dead_letters,
                |name, count| {
                    format!(
                        "{name} still lacks {} of the same keys; redrive those afterward.",
                        counted(count, "later dead letter")
                    )
                },
            ),
        ]
        .concat();
        warnings.extend(self.keyless_redrives());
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
            if !self.has_level_7 {
                warnings.push(
                    "Below feature level 7, nothing reports a copy that the stages \
                     filter, reroute or give another key."
                        .to_owned(),
                );
            }
        }
        if !self.has_level_6 {
            warnings.push(before_level_6::WARNING.to_owned());
        }
        warnings.extend(self.findings_with(|reason| !self.is_usual(reason)));
        warnings.extend(self.notes.iter().cloned());
        warnings
    }
}
