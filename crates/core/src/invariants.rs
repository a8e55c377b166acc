//! The invariants of the state. Each has a name, a human-readable sentence and a predicate.
//!
//! After every command, the cheap invariants are checked for the interface and the message that the command affected.
//! If one is broken, apply quarantines the interface. A full check of all invariants runs when a state is loaded,
//! before a quarantine is lifted, and after every apply batch in tests and simulations.

use crate::ids::Sequence;
use crate::interface::{BranchPoint, DeadLetterSummary, Interface, Slot, Status};
use crate::state::State;
use smallvec::SmallVec;

/// A condition that must hold for every interface.
#[derive(Clone, Copy)]
pub struct Invariant {
    /// The invariant's name, which a quarantine records.
    pub name: &'static str,
    /// The condition as a human-readable sentence.
    pub sentence: &'static str,
    /// The condition as code. The variant says which part of the state the predicate examines.
    pub holds: Predicate,
}

/// An invariant's predicate. The variant says what the predicate examines, and so when it is checked.
#[derive(Clone, Copy)]
pub enum Predicate {
    /// A predicate on an interface's counters and destinations, which is checked after every command.
    Counters(fn(&Interface) -> bool),
    /// A predicate on each unfinished message. After every command, the predicate is checked for the changed message
    /// and the last released message.
    Message(fn(&Interface, Sequence, &Slot) -> bool),
    /// A predicate on each unfinished message's id. Instead of running this predicate after a command, apply checks the
    /// id when assigning it, with a lookup that is needed anyway.
    Id(fn(&Interface, Sequence, &Slot) -> bool),
    /// A predicate on each dead letter. After every command, the predicate is checked for the dead letters of the
    /// changed message.
    DeadLetter(fn(&Interface, &DeadLetterSummary) -> bool),
    /// A predicate on the interface as a whole, such as a sum over all messages. The predicate runs only in a full
    /// check, not after each command.
    Sum(fn(&Interface) -> bool),
}

/// An invariant that does not hold.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("interface {interface}: {name} does not hold: {sentence}")]
pub struct Violation {
    /// The interface's name.
    pub interface: String,
    /// The invariant's name.
    pub name: &'static str,
    /// The invariant's condition, as a human-readable sentence.
    pub sentence: &'static str,
}

/// The name of the invariant that every unfinished message has a slot. Apply aborts a command that finds a slot
/// missing.
pub(crate) const SLOTS_ARE_THE_UNFINISHED: &str = "slots_are_the_unfinished";
/// The name of the invariant that message ids are unique. Apply checks this invariant when it appends a message.
pub(crate) const IDS_ARE_KNOWN: &str = "ids_are_known";
/// The name of the invariant that the dead letters' byte and reference counts are correct. Apply aborts a command that
/// finds a count missing.
pub(crate) const DEAD_LETTERS_ARE_COUNTED: &str = "dead_letters_are_counted";
/// The name of the invariant that a PENDING message is in an existing stage. Apply aborts a command that finds the
/// stage missing.
pub(crate) const IN_A_STAGE: &str = "pending_is_in_a_stage";
/// The name of the invariant that every releasable message has been released. `ordo interface repair` restores this
/// invariant by releasing the rest.
pub(crate) const RELEASE_IS_CURRENT: &str = "nothing_waits_on_the_dead";

/// Generates two items from one list of invariants: [`ALL`], and [`first_broken_after`], which checks the invariants in
/// turn with direct calls. That function runs after every command, where calls through function pointers would cost
/// more than the predicates themselves.
macro_rules! invariants {
    ($($invariant:expr),+ $(,)?) => {
        /// All invariants. If only the last two are broken, doing the overdue finishing and releasing restores them.
        pub const ALL: &[Invariant] = &[$($invariant),+];

        /// Returns the name of the first invariant in [`ALL`] that is broken after a command that changed only
        /// `touched`.
        fn first_broken_after(interface: &Interface, touched: &TouchedMessages<'_>) -> Option<&'static str> {
            $(
                let invariant = $invariant;
                if !invariant.holds_after(interface, touched) {
                    return Some(invariant.name);
                }
            )+
            None
        }
    };
}

invariants![
    Invariant {
        name: "checkpoint_at_most_watermark",
        sentence: "no destination has acknowledged an unreleased message",
        holds: Predicate::Counters(|i| {
            i.destinations
                .iter()
                .all(|destination| destination.checkpoint <= i.watermark)
        }),
    },
    Invariant {
        name: "watermark_at_most_last",
        sentence: "the release watermark is not beyond the last sequence",
        holds: Predicate::Counters(|i| i.watermark <= i.last_sequence),
    },
    Invariant {
        name: "released_is_final",
        sentence: "every released message has its final outcome",
        holds: Predicate::Message(|i, sequence, slot| {
            sequence > i.watermark || slot.status.is_final()
        }),
    },
    Invariant {
        name: IN_A_STAGE,
        sentence: "a PENDING message has a stage left to pass, and a READY message has none",
        holds: Predicate::Message(|i, _, slot| {
            match slot.status {
                Status::Pending => !i.stages_left(slot).is_empty(),
                Status::Ready => i.config.stage(slot.stage).is_none(),
                _ => true,
            }
        }),
    },
    Invariant {
        name: IDS_ARE_KNOWN,
        sentence: "the id of every unfinished message is known under its sequence",
        holds: Predicate::Id(|i, sequence, slot| i.sequence_of(slot.message_id) == Some(sequence)),
    },
    Invariant {
        name: "failed_has_a_dead_letter_or_was_resolved",
        sentence: "a dead letter of a stage belongs to a message that failed, or that is being redriven in place",
        holds: Predicate::DeadLetter(|i, dead_letter| {
            let key = dead_letter.at();
            if key.destination.is_some() {
                return true;
            }
            match i.slot(key.sequence).map(|slot| slot.status) {
                None | Some(Status::Failed(_) | Status::Parked) => true,
                Some(_) => i.dead_letters.redriven_as(key) == Some(key.sequence),
            }
        }),
    },
    Invariant {
        name: "redriven_once",
        sentence: "a dead letter being redriven and its unfinished message refer to each other",
        holds: Predicate::DeadLetter(|i, dead_letter| {
            match i.dead_letters.redriven_as(dead_letter.at()) {
                None => true,
                Some(sequence) => i
                    .slot(sequence)
                    .is_some_and(|slot| slot.redrive_of() == Some(&dead_letter.at())),
            }
        }),
    },
    Invariant {
        name: DEAD_LETTERS_ARE_COUNTED,
        sentence: "the byte count matches the dead letters, and the body counts match the dead letters and derived messages",
        holds: Predicate::Sum(|i| {
            let bytes: u64 = i
                .dead_letters
                .iter()
                .map(|dead_letter| u64::from(dead_letter.payload_bytes))
                .sum();
            let bodies: u32 = i.body_refs.values().sum();
            let copies = i.slots().filter(|(s, slot)| slot.origin() != *s).count();
            let dead_letters = i.dead_letters.iter();
            let dead_letters = dead_letters
                .filter(|dead_letter| dead_letter.body.origin() != dead_letter.sequence);
            bytes == i.dead_letter_bytes && bodies as usize == dead_letters.count() + copies
        }),
    },
    Invariant {
        name: "edits_are_counted",
        sentence: "every edited body is included in its message's edit count",
        holds: Predicate::Sum(|i| {
            let slots = i.slots().map(|(_, slot)| slot.body);
            let dead_letters = i.dead_letters.iter().map(|dead_letter| dead_letter.body);
            let edited = i
                .destinations
                .iter()
                .filter_map(|destination| destination.edited);
            let mut bodies = slots
                .chain(dead_letters)
                .chain(edited.map(|edited| edited.body));
            bodies.all(|body| {
                let edits = i.edits.get(&body.origin()).copied();
                body.edits() <= edits.unwrap_or_default()
            })
        }),
    },
    Invariant {
        name: "parked_has_a_held_key",
        sentence: "a message is parked exactly while its key is held",
        holds: Predicate::Sum(|i| {
            let mut scopes = i.parked.iter();
            let parked = i
                .dead_letters
                .iter()
                .filter(|dead_letter| dead_letter.parked);
            parked.count() == i.parked_total()
                && scopes
                    .all(|(scope, keys)| keys.keys().all(|key| i.holds(*scope).contains_key(key)))
        }),
    },
    Invariant {
        name: "held_key_keeps_messages",
        sentence: "a key is held only while a message waits for the decision",
        holds: Predicate::Sum(|i| {
            i.hold_scopes().all(|scope| {
                let mut keys = i.holds(scope).keys();
                keys.all(|key| i.first_held_origin(scope, key).is_some())
            })
        }),
    },
    Invariant {
        name: "suspended_stands_still",
        sentence: "a stage's clock is stopped exactly while the stage is suspended",
        holds: Predicate::Counters(|i| {
            let mut stages = i.stages.values();
            stages.all(|stage| stage.outage.is_some() == stage.clock.is_stopped())
        }),
    },
    Invariant {
        name: "probe_is_pending",
        sentence: "the probe of a suspended stage is a message in that stage, at the turn of its assignment",
        holds: Predicate::Counters(|i| {
            i.stages.iter().all(|(stage, state)| {
                let probe = state.outage.as_ref().and_then(|outage| outage.probe);
                probe.is_none_or(|(sequence, turn)| {
                    let is_in =
                        |slot: &Slot| slot.status == Status::Pending && slot.stage == *stage;
                    i.slot(sequence)
                        .is_some_and(|slot| is_in(slot) && slot.turn == turn)
                })
            })
        }),
    },
    Invariant {
        name: "branches_are_in_order",
        sentence: "each branch point belongs to an earlier incarnation, and is not beyond the later ones or the watermark",
        holds: Predicate::Sum(|i| {
            let current = BranchPoint {
                incarnation: i.incarnation,
                watermark: i.watermark,
                last_sequence: i.last_sequence,
            };
            i.branches().iter().chain([&current]).is_sorted_by(|a, b| {
                a.incarnation < b.incarnation
                    && a.watermark <= a.last_sequence.min(i.watermark)
                    && (a.watermark <= b.watermark || i.has_forked(b.incarnation))
                    && a.last_sequence <= b.last_sequence
            })
        }),
    },
    Invariant {
        name: "held_stands_still",
        sentence: "an interface's clock is stopped while its delivery is held",
        holds: Predicate::Sum(|i| !i.is_delivery_held() || i.clock.is_stopped()),
    },
    Invariant {
        name: "receiver_ahead_is_held",
        sentence: "a destination whose receiver is ahead is held until an operator decides",
        holds: Predicate::Sum(|i| {
            let mut destinations = i.destinations.iter();
            destinations
                .all(|destination| !destination.is_ahead_or_behind() || destination.is_held())
        }),
    },
    Invariant {
        name: "received_at_most_last",
        sentence: "no destination has marked a sequence beyond the last one as received",
        holds: Predicate::Sum(|i| {
            let mut marks = i
                .destinations
                .iter()
                .filter_map(|destination| destination.received_through());
            marks.all(|through| through <= i.last_sequence)
        }),
    },
    Invariant {
        name: "nothing_before_the_first",
        sentence: "no message or record has a sequence before the interface's first",
        holds: Predicate::Sum(
            |i| i.first_sequence.previous() <= i.forgotten_through.min(i.finished_through())
        ),
    },
    Invariant {
        name: "switched_back_is_drained",
        sentence: "an interface that is switched back has no unfinished messages, open orders or dead letters",
        holds: Predicate::Sum(
            |i| !i.forwarding || i.undelivered() == 0 && i.dead_letters.is_empty()
        ),
    },
    Invariant {
        name: "variants_are_known",
        sentence: "messages that share an id but differ in payload are tracked only while they are known",
        holds: Predicate::Sum(|i| i
            .variants
            .sequences()
            .all(|sequence| i.is_still_known(sequence))),
    },
    Invariant {
        name: "records_have_their_hours",
        sentence: "the index of finishing hours covers exactly the messages that have a record",
        holds: Predicate::Counters(|i| {
            let first = i.forgotten_through.next();
            i.hours.first_sequence() == (first <= i.finished_through()).then_some(first)
        }),
    },
    Invariant {
        name: SLOTS_ARE_THE_UNFINISHED,
        sentence: "exactly the sequences after the slowest checkpoint have a slot",
        holds: Predicate::Counters(Interface::has_expected_slots),
    },
    Invariant {
        name: RELEASE_IS_CURRENT,
        sentence: "the first unreleased message waits for a stage, an operator, or dead letter capacity",
        holds: Predicate::Counters(|i| {
            let head = i.slot(i.watermark.next());
            head.is_none_or(|slot| i.wait_of(slot).is_some() || i.has_work_left)
        }),
    },
];

impl Invariant {
    /// Returns true if this invariant holds for the whole interface.
    fn holds(&self, interface: &Interface) -> bool {
        match self.holds {
            Predicate::Counters(holds) | Predicate::Sum(holds) => holds(interface),
            Predicate::Message(holds) | Predicate::Id(holds) => interface
                .slots()
                .all(|(sequence, slot)| holds(interface, sequence, slot)),
            Predicate::DeadLetter(holds) => interface
                .dead_letters
                .iter()
                .all(|dead_letter| holds(interface, dead_letter)),
        }
    }

    /// Returns true if this invariant still holds after a command that changed only `touched`.
    #[inline]
    fn holds_after(&self, interface: &Interface, touched: &TouchedMessages<'_>) -> bool {
        match self.holds {
            Predicate::Counters(holds) => holds(interface),
            Predicate::Message(holds) => {
                let mut messages = touched.messages.iter().flatten();
                messages.all(|&(sequence, slot)| holds(interface, sequence, slot))
            }
            Predicate::DeadLetter(holds) => {
                let mut dead_letters = touched.dead_letters.iter();
                dead_letters.all(|dead_letter| holds(interface, dead_letter))
            }
            Predicate::Id(_) | Predicate::Sum(_) => true,
        }
    }
}

/// The messages and dead letters that a command may have changed, looked up once for all invariants.
struct TouchedMessages<'a> {
    /// The message that the command changed, and the last released message.
    messages: [Option<(Sequence, &'a Slot)>; 2],
    /// The dead letters of the message that the command changed.
    dead_letters: SmallVec<&'a DeadLetterSummary, 2>,
}

/// Returns the human-readable sentence that states the invariant called `name`.
#[must_use]
pub fn sentence(name: &str) -> &'static str {
    find(name).map_or("a rule that this version does not know", |invariant| {
        invariant.sentence
    })
}

impl Interface {
    /// Returns a text for operators that explains why the interface is quarantined and what to do; `None` if it is not
    /// quarantined.
    #[must_use]
    pub fn quarantine_text(&self) -> Option<String> {
        let invariant = self.quarantined()?;
        let sentence = sentence(invariant);
        let since = match self.quarantine.as_deref() {
            Some(quarantine) => format!("since log entry {}", quarantine.log_index),
            None => "as soon as the log records it".to_owned(),
        };
        Some(format!(
            "interface {:?} is quarantined {since}: {invariant} does not hold ({sentence}). It accepts only reads \
             and `ordo interface repair`; see docs/operating/troubleshooting.md",
            self.name
        ))
    }
}

/// Runs the cheap checks after a command, and returns the name of the first broken invariant. `touched` is the message
/// that the command changed, if any.
pub(crate) fn broken_after_a_command(
    interface: &Interface,
    touched: Option<Sequence>,
) -> Option<&'static str> {
    let message = |sequence| Some((sequence, interface.slot(sequence)?));
    let changed = touched.and_then(message);
    // Skip the dead letter lookup where possible, because it would cost more than all the other checks together.
    let may_have_dead_letters = changed.is_none_or(|(_, slot)| slot.may_have_dead_letters());
    let dead_letters = match touched {
        Some(sequence) if may_have_dead_letters && !interface.dead_letters.is_empty() => {
            interface.dead_letters_of(sequence).collect()
        }
        _ => SmallVec::new(),
    };
    let touched = TouchedMessages {
        messages: [changed, message(interface.watermark)],
        dead_letters,
    };
    first_broken_after(interface, &touched)
}

/// Checks every invariant on every interface, and that none is quarantined.
///
/// # Errors
/// Returns the first invariant that does not hold.
pub fn check(state: &State) -> Result<(), Violation> {
    state.interfaces().try_for_each(|interface| {
        check_interface(interface)?;
        let quarantine = interface.quarantine.as_deref();
        let broken = quarantine.and_then(|quarantine| find(&quarantine.invariant));
        broken.map_or(Ok(()), |invariant| Err(invariant.violated(interface)))
    })
}

/// Checks every invariant on one interface.
///
/// # Errors
/// Returns the first invariant that does not hold.
pub fn check_interface(interface: &Interface) -> Result<(), Violation> {
    match ALL.iter().find(|invariant| !invariant.holds(interface)) {
        None => Ok(()),
        Some(invariant) => Err(invariant.violated(interface)),
    }
}

fn find(name: &str) -> Option<&'static Invariant> {
    ALL.iter().find(|invariant| invariant.name == name)
}

impl Invariant {
    fn violated(&self, interface: &Interface) -> Violation {
        Violation {
            interface: interface.name.to_string(),
            name: self.name,
            sentence: self.sentence,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::{InterfaceConfig, StageConfig};
    use crate::ids::{InterfaceId, StageNumber};
    use crate::interface::StageState;

    fn interface() -> Interface {
        let config = InterfaceConfig {
            stages: vec![StageConfig::named("check")],
            ..InterfaceConfig::default()
        };
        Interface::new(InterfaceId(uuid::Uuid::nil()), "lab".to_owned(), config)
    }

    /// The same as [`first_broken_after`], by the list.
    fn first_of_all(interface: &Interface) -> Option<&'static str> {
        let touched = TouchedMessages {
            messages: [None; 2],
            dead_letters: SmallVec::new(),
        };
        let broken = ALL
            .iter()
            .find(|there| !there.holds_after(interface, &touched));
        broken.map(|there| there.name)
    }

    #[test]
    fn the_check_after_a_command_finds_what_the_list_finds() {
        type Break = fn(&mut Interface);
        let breaks: [(Break, Option<&str>); 6] = [
            (|_| {}, None),
            (
                |i| i.destinations[0].checkpoint.0 = 1,
                Some("checkpoint_at_most_watermark"),
            ),
            (|i| i.watermark.0 = 1, Some("watermark_at_most_last")),
            (
                |i| {
                    let mut state = StageState::default();
                    state.clock.stop(1);
                    i.extras.stages.insert(StageNumber(0), state);
                },
                Some("suspended_stands_still"),
            ),
            (|i| i.forgotten_through.0 = 1, None),
            (|i| i.last_sequence.0 = 1, Some("records_have_their_hours")),
        ];
        for (break_it, expected) in breaks {
            let mut interface = interface();
            break_it(&mut interface);
            assert_eq!(broken_after_a_command(&interface, None), expected);
            assert_eq!(first_of_all(&interface), expected);
        }
    }
}
