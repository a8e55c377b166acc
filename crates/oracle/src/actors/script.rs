//! Scripts: instructions for worker and consumer actors that are embedded in a payload, which makes each message's
//! outcome predictable.
//!
//! A payload is one line of ASCII, a `|`, and padding: `check=r2,reject;enrich=slow,replace;@ward=r1|xxxx`. Here the
//! stage `check` retries twice and then rejects, `enrich` is slow and replaces the payload, and the destination `ward`
//! retries once.

use std::collections::BTreeMap;
use std::fmt::Write;
use std::time::Duration;

use bytes::Bytes;
use rand::RngExt;
use rand::rngs::StdRng;
use xxhash_rust::xxh3::xxh3_64;

use crate::history::{InterfaceShape, ReportKind};
use crate::name::{Digest, Name};

/// Minimum delay of a deferral. Up to `DEFER_MS` milliseconds are added, depending on the payload.
const DEFER_MIN: Duration = Duration::from_millis(50);
const DEFER_MS: u64 = 800;

/// The instructions, embedded in a payload, that tell worker and consumer actors how to handle the message.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct MessageScript {
    /// Instructions for workers, keyed by stage name. A stage without an entry completes the message at once.
    pub stages: BTreeMap<Name, StageScript>,
    /// Instructions for consumers, keyed by destination name. A destination without an entry acknowledges the message
    /// at once.
    pub destinations: BTreeMap<Name, DestinationScript>,
}

/// How a worker actor is to handle a message in one stage.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct StageScript {
    /// Number of attempts that fail with `retry` before the worker does anything else.
    pub retries: u32,
    /// Number of times that the worker defers the message, after the retries.
    pub deferrals: u32,
    /// If set, the worker's `complete` report changes the message's key to the key with this number.
    pub key: Option<u32>,
    /// True if the work takes the worker plan's `slow` time, which may exceed the lease.
    pub slow: bool,
    /// What the worker reports after the retries and deferrals.
    pub end: ScriptedStageEnd,
}

/// The report with which a worker actor ends a stage, after any retries and deferrals.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum ScriptedStageEnd {
    /// Complete the message unchanged.
    #[default]
    Complete,
    /// Complete the message with a new payload.
    Replace,
    /// Complete the message, and route it to this destination only.
    Only(Name),
    /// Reject the message.
    Reject,
    /// Filter the message.
    Filter,
}

/// The outcome that a worker actor reports for an assignment.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum WorkOutcome {
    /// The stage succeeded.
    Complete {
        /// The new payload; `None` if the payload is unchanged.
        payload: Option<Bytes>,
        /// The destinations to which the message is routed; empty to leave the routing unchanged.
        destinations: Vec<Name>,
        /// The message's new key; empty to leave the key unchanged.
        key: Bytes,
    },
    /// The attempt failed, and the stage is to be retried.
    Retry,
    /// The message is rejected permanently.
    Reject,
    /// The message must not be delivered.
    Filter,
    /// The work is to be resumed later.
    Defer {
        /// Delay before the message is assigned again.
        after: Duration,
        /// The defer state, which the next assignment must carry.
        state: Bytes,
    },
    /// A service that the stage depends on is unavailable.
    Unavailable {
        /// Delay before the stage is to be tried again.
        after: Duration,
    },
}

impl WorkOutcome {
    /// Converts the outcome to the form in which the history records it.
    #[must_use]
    pub fn kind(&self) -> ReportKind {
        match self {
            Self::Complete {
                payload,
                destinations,
                ..
            } => ReportKind::Complete {
                digest: payload.as_deref().map(Digest::of),
                destinations: destinations.clone(),
            },
            Self::Retry => ReportKind::Retry,
            Self::Reject => ReportKind::Reject,
            Self::Filter => ReportKind::Filter,
            Self::Defer { state, .. } => ReportKind::Defer {
                state: Digest::of(state),
            },
            Self::Unavailable { .. } => ReportKind::Unavailable,
        }
    }
}

/// How a consumer actor is to handle a message at one destination.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct DestinationScript {
    /// Number of attempts that the consumer answers with `retry` first.
    pub retries: u32,
    /// True if the consumer rejects the message after the retries, instead of acknowledging it.
    pub reject: bool,
}

/// The probability of each script instruction, in thousandths, for each stage or destination of a message.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ScriptOdds {
    /// Probability that a worker reports `retry` one to three times.
    pub retry: u16,
    /// Probability that a worker defers the message one to three times.
    pub defer: u16,
    /// Probability that the work is slow.
    pub slow: u16,
    /// Probability that a worker changes the message's key.
    pub key: u16,
    /// Probability that a worker replaces the payload.
    pub replace: u16,
    /// Probability that a worker routes the message to only one of several destinations.
    pub only: u16,
    /// Probability that a worker rejects the message.
    pub reject: u16,
    /// Probability that a worker filters the message.
    pub filter: u16,
    /// Probability that a consumer answers `retry` one to three times.
    pub delivery_retry: u16,
    /// Probability that a consumer rejects the message.
    pub delivery_reject: u16,
}

impl ScriptOdds {
    /// All probabilities are zero, so every message passes every stage and is acknowledged at once.
    pub const NONE: Self = Self {
        retry: 0,
        defer: 0,
        slow: 0,
        key: 0,
        replace: 0,
        only: 0,
        reject: 0,
        filter: 0,
        delivery_retry: 0,
        delivery_reject: 0,
    };

    /// Generates random probabilities, some of them zero and some high.
    pub fn draw(random: &mut StdRng) -> Self {
        let mut odds = |max: u16| {
            if random.random_bool(0.4) {
                0
            } else {
                random.random_range(0..=max)
            }
        };
        Self {
            retry: odds(200),
            defer: odds(80),
            slow: odds(30),
            key: odds(30),
            replace: odds(500),
            only: odds(150),
            reject: odds(100),
            filter: odds(100),
            delivery_retry: odds(60),
            delivery_reject: odds(40),
        }
    }
}

impl MessageScript {
    /// Generates a random script for one message of an interface.
    pub fn draw(random: &mut StdRng, shape: &InterfaceShape, odds: &ScriptOdds) -> Self {
        let mut script = Self::default();
        for stage in &shape.stages {
            let mut chance = |of: u16| random.random_range(0..1000) < of;
            let retries = chance(odds.retry);
            let slow = chance(odds.slow);
            let defers = chance(odds.defer);
            let keys = chance(odds.key);
            let ends = [odds.reject, odds.filter, odds.replace, odds.only].map(&mut chance);
            let end = match ends {
                [true, ..] => ScriptedStageEnd::Reject,
                [_, true, ..] => ScriptedStageEnd::Filter,
                [_, _, true, _] => ScriptedStageEnd::Replace,
                [.., true] if shape.destinations.len() > 1 => {
                    let one = random.random_range(0..shape.destinations.len());
                    ScriptedStageEnd::Only(shape.destinations[one].name.clone())
                }
                _ => ScriptedStageEnd::Complete,
            };
            let mut some = |wanted| {
                if wanted {
                    random.random_range(1..=3)
                } else {
                    0
                }
            };
            let retries = some(retries);
            let deferrals = some(defers);
            let key = keys.then(|| some(true));
            let at = StageScript {
                retries,
                deferrals,
                key,
                slow,
                end,
            };
            if at != StageScript::default() {
                script.stages.insert(stage.name.clone(), at);
            }
        }
        for destination in &shape.destinations {
            let retries = if random.random_range(0..1000) < odds.delivery_retry {
                random.random_range(1..=3)
            } else {
                0
            };
            let reject = random.random_range(0..1000) < odds.delivery_reject;
            let at = DestinationScript { retries, reject };
            if at != DestinationScript::default() {
                script.destinations.insert(destination.name.clone(), at);
            }
        }
        script
    }

    /// Builds a payload that carries this script, padded to a length of at least `bytes`.
    #[must_use]
    pub fn payload(&self, bytes: usize, random: &mut StdRng) -> Bytes {
        let mut payload = self.line().into_bytes();
        payload.push(b'|');
        // The salt makes payloads with the same script differ, even without padding.
        let salt: u64 = random.random();
        payload.extend(format!("{salt:016x}").bytes());
        payload.resize(payload.len().max(bytes), b'.');
        payload.into()
    }

    /// Builds the new payload for the instruction `replace`: the same script and length, but different bytes. The
    /// result is deterministic, because a stage may run twice.
    #[must_use]
    pub fn replaced(payload: &Bytes) -> Bytes {
        let end = payload.iter().position(|byte| *byte == b'|');
        let mut replaced = payload[..end.unwrap_or(payload.len())].to_vec();
        replaced.push(b'|');
        replaced.extend(format!("{:016x}", xxh3_64(payload)).bytes());
        replaced.resize(replaced.len().max(payload.len()), b'.');
        replaced.into()
    }

    /// Parses the script at the start of a payload. Returns an empty script if the payload has none.
    #[must_use]
    pub fn of(payload: &[u8]) -> Self {
        let line = payload.split(|byte| *byte == b'|').next();
        let line = line.and_then(|line| std::str::from_utf8(line).ok());
        let mut script = Self::default();
        for (place, orders) in line
            .into_iter()
            .flat_map(|line| line.split(';'))
            .filter_map(|part| part.split_once('='))
        {
            match place.strip_prefix('@') {
                Some(place) => {
                    let at = script.destinations.entry(place.into()).or_default();
                    for order in orders.split(',') {
                        match order {
                            "reject" => at.reject = true,
                            retries => at.retries = number(retries),
                        }
                    }
                }
                None => {
                    let at = script.stages.entry(place.into()).or_default();
                    for order in orders.split(',') {
                        match order {
                            "slow" => at.slow = true,
                            "replace" => at.end = ScriptedStageEnd::Replace,
                            "reject" => at.end = ScriptedStageEnd::Reject,
                            "filter" => at.end = ScriptedStageEnd::Filter,
                            order => match order.strip_prefix("only:") {
                                Some(name) => at.end = ScriptedStageEnd::Only(name.into()),
                                None if order.starts_with('d') => at.deferrals = number(order),
                                None if order.starts_with('k') => at.key = Some(number(order)),
                                None => at.retries = number(order),
                            },
                        }
                    }
                }
            }
        }
        script
    }

    /// Returns the outcome that the payload's script prescribes for `stage`, given the numbers of failed attempts and
    /// deferrals so far.
    #[must_use]
    pub fn work(payload: &Bytes, stage: &Name, attempts: u32, deferrals: u32) -> WorkOutcome {
        let at = Self::of(payload).stages.remove(stage).unwrap_or_default();
        if attempts < at.retries {
            return WorkOutcome::Retry;
        }
        if deferrals < at.deferrals {
            let digest = xxh3_64(payload);
            return WorkOutcome::Defer {
                after: DEFER_MIN + Duration::from_millis(digest % DEFER_MS),
                state: format!("{stage} {} {digest:016x}", deferrals + 1).into(),
            };
        }
        let key = at.key.map_or_else(Bytes::new, key);
        let complete = |payload, destinations| WorkOutcome::Complete {
            payload,
            destinations,
            key,
        };
        match at.end {
            ScriptedStageEnd::Complete => complete(None, Vec::new()),
            ScriptedStageEnd::Replace => complete(Some(Self::replaced(payload)), Vec::new()),
            ScriptedStageEnd::Only(name) => complete(None, vec![name]),
            ScriptedStageEnd::Reject => WorkOutcome::Reject,
            ScriptedStageEnd::Filter => WorkOutcome::Filter,
        }
    }

    fn line(&self) -> String {
        let mut line = String::new();
        let mut part = |place: &str, orders: Vec<String>| {
            let separator = if line.is_empty() { "" } else { ";" };
            // Writing to a string can't fail.
            let _ = write!(line, "{separator}{place}={}", orders.join(","));
        };
        for (stage, at) in &self.stages {
            let mut orders = vec![format!("r{}", at.retries)];
            orders.extend((at.deferrals > 0).then(|| format!("d{}", at.deferrals)));
            orders.extend(at.key.map(|key| format!("k{key}")));
            orders.extend(at.slow.then(|| "slow".to_owned()));
            orders.extend(match &at.end {
                ScriptedStageEnd::Complete => None,
                ScriptedStageEnd::Replace => Some("replace".to_owned()),
                ScriptedStageEnd::Only(name) => Some(format!("only:{name}")),
                ScriptedStageEnd::Reject => Some("reject".to_owned()),
                ScriptedStageEnd::Filter => Some("filter".to_owned()),
            });
            part(stage, orders);
        }
        for (destination, at) in &self.destinations {
            let mut orders = vec![format!("r{}", at.retries)];
            orders.extend(at.reject.then(|| "reject".to_owned()));
            part(&format!("@{destination}"), orders);
        }
        line
    }
}

/// Returns the message key with this number, such as `k3`. Producers and workers draw from the same keys.
pub(super) fn key(number: u32) -> Bytes {
    format!("k{number}").into()
}

fn number(order: &str) -> u32 {
    order
        .trim_start_matches(['r', 'd', 'k'])
        .parse()
        .unwrap_or(0)
}

#[cfg(test)]
mod tests {
    use rand::SeedableRng;

    use super::*;
    use crate::history::{DestinationShape, FailureShape, StageShape};

    fn shape() -> InterfaceShape {
        let stages = ["check", "enrich"].map(|name| StageShape {
            name: name.into(),
            max_attempts: 3,
            max_losses: 3,
            chained: false,
        });
        let destinations = ["ward", "archive"].map(|name| DestinationShape {
            name: name.into(),
            max_attempts: 3,
            max_losses: 0,
            hold_key: false,
        });
        InterfaceShape {
            name: "lab".into(),
            stages: stages.into(),
            destinations: destinations.into(),
            dedup_messages: 1000,
            window: 1000,
            failures: FailureShape::default(),
        }
    }

    #[test]
    fn a_payload_holds_its_script_before_and_after_it_is_replaced() {
        let mut random = StdRng::seed_from_u64(1);
        let often = ScriptOdds {
            retry: 500,
            defer: 500,
            slow: 500,
            key: 500,
            replace: 300,
            only: 300,
            reject: 300,
            filter: 300,
            delivery_retry: 500,
            delivery_reject: 500,
        };
        for _ in 0..500 {
            let script = MessageScript::draw(&mut random, &shape(), &often);
            let bytes = random.random_range(0..300);
            let payload = script.payload(bytes, &mut random);
            assert!(payload.len() >= bytes);
            assert_eq!(MessageScript::of(&payload), script);
            let replaced = MessageScript::replaced(&payload);
            assert_ne!(replaced, payload);
            assert_eq!(replaced, MessageScript::replaced(&payload));
            assert_eq!(
                (MessageScript::of(&replaced), replaced.len()),
                (script, payload.len())
            );
        }
    }

    #[test]
    fn a_payload_of_somebody_else_asks_for_nothing() {
        for payload in [&b""[..], b"MSH|^~\\&|lab", &[0xff, 0xfe, b'=']] {
            assert_eq!(MessageScript::of(payload), MessageScript::default());
            assert_ne!(
                MessageScript::replaced(&Bytes::copy_from_slice(payload)),
                payload
            );
        }
    }
}
