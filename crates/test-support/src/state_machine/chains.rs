//! A differential test of chained stages. A report with a chain of outcomes must leave the same state as one report per
//! outcome, up to the first outcome that may not follow its predecessor in a chain.

use super::bench::ReplicaAction;
use super::driver::OpDriver;
use super::driver_reports::report_command;
use super::ops::{Op, ReportChoice, ReportMistake, Shape, Step};
use super::store::pairs;
use ordo_core::{
    ChainedOutcome, Command, FeatureLevel, Interface, RaiseLevel, Reply, Report, UpdateInterface,
};

/// Two state machines that receive the same commands, except that one gets chained reports and the other one report per
/// stage.
pub struct Chains {
    chained: OpDriver,
    separate: OpDriver,
}

impl Chains {
    /// Creates both state machines with three stages. On the first interface the second stage is chained, and so is the
    /// third if `to_the_end` is true.
    pub fn new(shape: Shape, to_the_end: bool) -> Self {
        let shapes = [Shape { stages: 3, ..shape }; 2];
        let mut this = Self {
            chained: OpDriver::new(shapes),
            separate: OpDriver::new(shapes),
        };
        let there = interface(&this.chained);
        let mut config = (*there.config).clone();
        config.stages[1].chained = true;
        config.stages[2].chained = to_the_end;
        let update = Command::UpdateInterface(Box::new(UpdateInterface {
            interface: there.id,
            config_version: there.config_version,
            config,
            release_held: false,
            discard: false,
            live: false,
        }));
        let level = FeatureLevel::LATEST;
        this.apply(
            Command::RaiseLevel(RaiseLevel { level }),
            ReplicaAction::Writes,
        );
        this.apply(update, ReplicaAction::Writes);
        assert!(interface(&this.chained).config.stages[1].chained);
        this
    }

    /// Runs a step against the first interface. Each report gets the outcomes in `then` as its chain, and each loss is
    /// marked as chained unless `then` is empty.
    pub fn step(&mut self, step: &Step, then: &[ReportChoice]) {
        self.chained.time += step.passed_ms;
        self.separate.time += step.passed_ms;
        for (_, op) in &step.ops {
            let Some(mut command) = self.chained.command(0, op) else {
                continue;
            };
            match (&mut command, op) {
                (Command::Report(report), Op::Report { which, .. }) => {
                    let there = interface(&self.chained);
                    let chained = |(what, stage): (&ReportChoice, u8)| {
                        match report_command(there, *which, ReportMistake::Stage(stage), *what) {
                            Command::Report(next) => Some(ChainedOutcome {
                                stage: next.stage,
                                took_ms: 0,
                                outcome: next.outcome,
                            }),
                            // A loss cannot be part of a chain. Dropping it leaves a gap in the chain's stages.
                            _ => None,
                        }
                    };
                    let left = there
                        .slot(report.sequence)
                        .map_or(&[][..], |it| there.stages_left(it));
                    let stages = left.iter().skip(1).map(|it| it.0).chain(0..);
                    report.chain = then.iter().zip(stages).filter_map(chained).collect();
                }
                (Command::Loss(loss), _) => loss.chain = !then.is_empty(),
                _ => {}
            }
            self.apply(command, step.replica);
        }
    }

    fn apply(&mut self, command: Command, replica: ReplicaAction) {
        let reply = apply(&mut self.chained, command.clone(), replica);
        let expected = match command.clone() {
            Command::Report(report) if !report.chain.is_empty() => self.one_by_one(report),
            other => apply(&mut self.separate, other, ReplicaAction::Gathers),
        };
        assert_eq!(reply, expected, "reply to {command:?}");
        assert_eq!(
            observable_state(&self.chained),
            observable_state(&self.separate),
            "after {command:?}"
        );
    }

    fn one_by_one(&mut self, mut report: Report) -> Reply {
        let driver = &mut self.separate;
        let chain = std::mem::take(&mut report.chain);
        let first = apply(
            driver,
            Command::Report(report.clone()),
            ReplicaAction::Gathers,
        );
        if first != Reply::Done {
            return first;
        }
        let mut recorded = 0;
        for next in chain {
            let there = interface(driver);
            let config = there.config.stage(next.stage);
            let is_open = config.is_some_and(|it| it.chained) && there.outage(next.stage).is_none();
            let slot = there.slot(report.sequence);
            let Some(slot) = slot else {
                break;
            };
            if !is_open || !report.outcome.is_complete() {
                break;
            }
            (report.stage, report.turn, report.outcome) = (next.stage, slot.turn, next.outcome);
            if apply(
                driver,
                Command::Report(report.clone()),
                ReplicaAction::Gathers,
            ) != Reply::Done
            {
                break;
            }
            recorded += 1;
        }
        Reply::Chained { recorded }
    }
}

fn interface(driver: &OpDriver) -> &Interface {
    let there = driver.bench.state.interface(driver.id(0));
    there.expect("it is never deleted")
}

fn apply(driver: &mut OpDriver, command: Command, replica: ReplicaAction) -> Reply {
    let position = driver.bench.next_position();
    let time = driver.time;
    driver
        .entry(position, time, vec![command], replica)
        .remove(0)
}

/// Renders the observable state for comparison: the interface, and the payloads, headers and events of its unfinished
/// messages.
fn observable_state(driver: &OpDriver) -> Vec<String> {
    let there = interface(driver);
    let store = &driver.bench.store;
    let messages = there.slots().map(|(sequence, slot)| {
        let body = store.body(there.id, slot.body, slot.header_rows);
        let body = body.map(|(payload, headers)| (payload, pairs(&headers)));
        let row = store.payload_row(there.id, slot.body);
        format!("{body:?} {row:?} {:?}", store.events(there.id, sequence))
    });
    messages.chain([format!("{there:?}")]).collect()
}
