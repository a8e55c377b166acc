//! A builder for histories, line by line.

use ordo_oracle::*;
use uuid::Uuid;

pub const A: Uuid = Uuid::from_u128(0xa);
pub const B: Uuid = Uuid::from_u128(0xb);

/// Builds a history line by line. Everything concerns one interface with the stage "check" (two attempts, two losses)
/// and the destinations "ward" and "lab".
pub struct Scenario {
    pub events: Vec<Event>,
    calls: u64,
}

pub fn name(name: &str) -> Name {
    name.into()
}

impl Scenario {
    pub fn new(stages: &[&str]) -> Self {
        let stages = stages.iter().map(|stage| StageShape {
            name: name(stage),
            max_attempts: 2,
            max_losses: 2,
            chained: false,
        });
        let shape = InterfaceShape {
            name: name("i"),
            stages: stages.collect(),
            destinations: vec![DestinationShape {
                name: name("ward"),
                max_attempts: 2,
                max_losses: 0,
                hold_key: false,
            }],
            dedup_messages: 10,
            window: 100,
            failures: FailureShape::default(),
        };
        let scenario = Self {
            events: Vec::new(),
            calls: 0,
        };
        scenario.tell("creator", EventBody::Interface(shape))
    }

    /// The same interface, where failures have other consequences.
    pub fn with_failures(mut self, failures: FailureShape) -> Self {
        if let EventBody::Interface(shape) = &mut self.events[0].body {
            shape.failures = failures;
        }
        self
    }

    /// The same interface, with other settings of its destination.
    pub fn with_destination(mut self, change: impl FnOnce(&mut DestinationShape)) -> Self {
        if let EventBody::Interface(shape) = &mut self.events[0].body {
            change(&mut shape.destinations[0]);
        }
        self
    }

    pub fn tell(mut self, actor: &str, body: EventBody) -> Self {
        let at_us = self.events.len() as u64;
        self.events.push(Event {
            at_us,
            actor: name(actor),
            body,
        });
        self
    }

    pub fn begin(mut self, actor: &str, body: impl FnOnce(u64, Name) -> EventBody) -> Self {
        self.calls += 1;
        let body = body(self.calls, name("i"));
        self.tell(actor, body)
    }

    pub fn sends(self, producer: &str, message_id: Uuid, order: u64) -> Self {
        self.sends_bytes(producer, message_id, order, 1)
    }

    pub fn sends_bytes(self, producer: &str, message_id: Uuid, order: u64, digest: u128) -> Self {
        self.begin(producer, |call, interface| EventBody::Send {
            call,
            interface,
            message_id,
            digest: Digest(digest),
            order: Some(order),
            numbered: None,
        })
    }

    pub fn numbers(self, message_id: Uuid, number: u64) -> Self {
        self.begin("p", |call, interface| EventBody::Send {
            call,
            interface,
            message_id,
            digest: Digest(1),
            order: None,
            numbered: Some(Numbered {
                producer: name("n"),
                number,
            }),
        })
    }

    /// Answers a call by its number, counted from 1.
    pub fn accepted(self, call: u64, sequence: u64) -> Self {
        let result = SendResult::Accepted {
            sequence,
            duplicate: false,
        };
        self.tell("p", EventBody::Sent { call, result })
    }

    pub fn refused(self, call: u64, reason: &str) -> Self {
        let result = SendResult::Refused {
            reason: reason.into(),
        };
        self.tell("p", EventBody::Sent { call, result })
    }

    /// Starts with two accepted messages of one producer.
    pub fn two(stages: &[&str]) -> Self {
        let scenario = Self::new(stages).sends("p", A, 1).sends("p", B, 2);
        scenario.accepted(1, 1).accepted(2, 2)
    }

    pub fn assigned(self, sequence: u64, message_id: Uuid, turn: u32, digest: u128) -> Self {
        let body = EventBody::Assigned {
            interface: name("i"),
            sequence,
            message_id,
            stage: name("check"),
            turn,
            attempts: 0,
            digest: Digest(digest),
        };
        self.tell("w", body)
    }

    pub fn reports(self, sequence: u64, turn: u32, kind: ReportKind) -> Self {
        self.begin("w", |call, interface| EventBody::Report {
            call,
            interface,
            sequence,
            stage: name("check"),
            turn,
            kind,
        })
    }

    pub fn completes(self, sequence: u64, turn: u32) -> Self {
        let kind = ReportKind::Complete {
            digest: None,
            destinations: Vec::new(),
        };
        self.reports(sequence, turn, kind)
    }

    pub fn recorded(self) -> Self {
        let call = self.calls;
        let verdict = Verdict::Recorded;
        self.tell("w", EventBody::Reported { call, verdict })
    }

    pub fn granted(self, consumer: &str, epoch: u64, checkpoint: u64) -> Self {
        let interface = name("i");
        let destination = name("ward");
        let body = EventBody::Granted {
            interface,
            destination,
            epoch,
            checkpoint,
            raw: false,
        };
        self.tell(consumer, body)
    }

    pub fn content(self, consumer: &str, epoch: u64, sequence: u64, content: Content) -> Self {
        let interface = name("i");
        let destination = name("ward");
        let message_id = if sequence == 1 { A } else { B };
        let body = EventBody::Delivered {
            interface,
            destination,
            epoch,
            sequence,
            message_id,
            content,
            repeats: None,
            raw: false,
        };
        self.tell(consumer, body)
    }

    pub fn delivered(self, consumer: &str, epoch: u64, sequence: u64) -> Self {
        let content = Content::Message {
            digest: Digest(1),
            redrive_of: 0,
        };
        self.content(consumer, epoch, sequence, content)
    }

    /// Delivers the first message to a consumer that records its repeats.
    pub fn repeated(self, consumer: &str, epoch: u64, repeats: u32) -> Self {
        let body = EventBody::Delivered {
            interface: name("i"),
            destination: name("ward"),
            epoch,
            sequence: 1,
            message_id: A,
            content: Content::Message {
                digest: Digest(1),
                redrive_of: 0,
            },
            repeats: Some(repeats),
            raw: false,
        };
        self.granted(consumer, epoch, 0).tell(consumer, body)
    }

    pub fn skipped(self, epoch: u64, sequence: u64, cause: SkipCause) -> Self {
        let dead_letter = cause != SkipCause::Filtered;
        self.content("c", epoch, sequence, Content::Skip { cause, dead_letter })
    }

    pub fn answers(self, consumer: &str, epoch: u64, sequence: u64, kind: AnswerKind) -> Self {
        self.begin(consumer, |call, interface| EventBody::Answer {
            call,
            interface,
            destination: name("ward"),
            epoch,
            sequence,
            kind,
        })
    }

    pub fn acks(self, consumer: &str, epoch: u64, sequence: u64) -> Self {
        self.answers(consumer, epoch, sequence, AnswerKind::Ack)
    }

    pub fn answered(self, checkpoint: u64) -> Self {
        let call = self.calls;
        let verdict = Verdict::Recorded;
        let checkpoint = Some(checkpoint);
        self.tell(
            "c",
            EventBody::Answered {
                call,
                verdict,
                checkpoint,
            },
        )
    }

    pub fn reads(self, last_sequence: u64, watermark: u64, checkpoint: u64) -> Self {
        let scenario = self.begin("r", |call, interface| EventBody::Reading {
            call,
            interface,
        });
        let call = scenario.calls;
        let status = status(last_sequence, watermark, checkpoint);
        scenario.tell("r", EventBody::Read { call, status })
    }

    pub fn ends(self, last_sequence: u64, checkpoint: u64) -> Self {
        let interface = name("i");
        let status = status(last_sequence, last_sequence, checkpoint);
        self.tell("r", EventBody::Final { interface, status })
    }

    pub fn message(
        self,
        sequence: u64,
        status: MessageStatus,
        events: &[(EventKind, &str)],
    ) -> Self {
        let events = events.iter().map(|(kind, place)| MessageEvent {
            kind: *kind,
            place: name(place),
        });
        let body = EventBody::FinalMessage {
            interface: name("i"),
            sequence,
            message_id: if sequence == 1 { A } else { B },
            status,
            redrive_of: 0,
            events: events.collect(),
        };
        self.tell("r", body)
    }

    /// Names of the checks that find something.
    pub fn found(&self, completeness: Completeness) -> Vec<&'static str> {
        let history = History {
            events: self.events.clone(),
        };
        let violations = check(&history, completeness);
        violations.iter().map(|violation| violation.check).collect()
    }

    #[track_caller]
    pub fn passes(self) -> Self {
        assert_eq!(self.found(Completeness::Cut), Vec::<&str>::new());
        self
    }

    #[track_caller]
    pub fn breaks(self, check: &str) {
        assert_eq!(self.found(Completeness::Cut), [check]);
    }
}

fn status(last_sequence: u64, watermark: u64, checkpoint: u64) -> InterfaceStatus {
    let ward = DestinationStatus {
        checkpoint,
        epoch: 9,
        late_rejections: 0,
    };
    InterfaceStatus {
        last_sequence,
        watermark,
        destinations: [(name("ward"), ward)].into(),
        ..InterfaceStatus::default()
    }
}
