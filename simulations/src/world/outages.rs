//! The outages scenario: a [site](crate::site) has an outage, a burst or batch with bad messages, or final rejections,
//! while leaders change and consumers restart. A single bad message is sent before and after the incident.

use super::{TICK_MS, World};
use crate::faults::{Fault, FaultTarget};
use crate::operator::Job;
use crate::points::NodeCrashKind;
use crate::site::plan::{
    BUSIEST, BYSTANDER, BadMessageLayout, Batch, FAILURES, Incident, ONE_ATTEMPT, SiteTraffic,
    Symptom,
};
use crate::site::record::{COMMIT_MS, DISTURBED_MS, SiteMessageKind};
use crate::site::{Site, Task, judge};
use ordo_client::proto::Severity;
use rand::RngExt;
use std::sync::Arc;

/// A generous time limit for each phase. The promised limits are checked separately, in `site::judge`.
const WITHIN_MS: u64 = 400_000;
/// Mean time between two faults during an incident.
const FAULT_EVERY_MS: u64 = 40_000;
/// The number of messages that must pass after an incident before the circuit breaker treats a bad message as an
/// isolated failure. The circuit breaker remembers this many failures.
const LISTED: usize = 20;

/// Selects whether ordinary traffic and faults occur while simulated time passes.
#[derive(Clone, Copy)]
struct BackgroundActivity {
    traffic: bool,
    faults: bool,
}

const IDLE: BackgroundActivity = BackgroundActivity {
    traffic: false,
    faults: false,
};
const ORDINARY: BackgroundActivity = BackgroundActivity {
    traffic: true,
    faults: false,
};
const TRAFFIC_AND_FAULTS: BackgroundActivity = BackgroundActivity {
    traffic: true,
    faults: true,
};

impl World<'_, Arc<Site>> {
    /// Runs all phases of the outages scenario. Returns the time that the cluster took to converge, or `None` if a
    /// check failed.
    pub(super) fn live_through_incident(&mut self) -> Option<u64> {
        let site = Arc::clone(&self.workload);
        self.operator.send(Job::Init);
        self.await_clerk()?;
        self.run_for(1_000)?;
        site.send(BUSIEST, SiteMessageKind::LoneBad);
        self.finish_sent(ORDINARY)?;
        self.pass_messages(1)?;

        let aftermath = BackgroundActivity {
            traffic: !site.plan.is_night,
            faults: true,
        };
        match site.plan.incident {
            Incident::Burst(messages) => self.send_burst(messages, aftermath)?,
            Incident::Whole | Incident::Partial => self.break_dependency()?,
            Incident::Batch(batch) => self.finish_batch(batch)?,
            Incident::FinalRejections => self.reject_finally()?,
        }
        self.finish_sent(aftermath)?;
        self.finish_sent(IDLE)?;

        self.pass_messages(LISTED)?;
        site.send(BUSIEST, SiteMessageKind::LoneBad);
        self.finish_sent(IDLE)?;
        self.heal();
        let healed_ms = self.converge()?;
        site.ask(Task::ReadDeadLetters);
        site.ask(Task::ReadListed);
        self.await_clerk()?;
        judge::judge(&site);
        self.step().map(|()| healed_ms)
    }

    fn break_dependency(&mut self) -> Option<()> {
        let site = Arc::clone(&self.workload);
        let plan = &site.plan;
        let mut healthy_ms = 3_000;
        for relapse in 0..=u8::from(plan.relapses) {
            // Keep most outages on a busy site short, because a busy second costs much more to simulate than a quiet
            // one.
            let longest_ms = if relapse > 0
                || (plan.traffic == SiteTraffic::Busy && self.rng.random_ratio(5, 6))
            {
                40_000
            } else {
                120_000
            };
            let length_ms = self.rng.random_range(longest_ms / 4..longest_ms);
            let start_ms = self.now_ms() + healthy_ms;
            let outage = start_ms..start_ms + length_ms;
            self.notes
                .line(format_args!("SITE has an outage in {outage:?}"));
            site.record().outages.push(outage);
            self.go_on(healthy_ms + length_ms / 2, TRAFFIC_AND_FAULTS)?;
            site.send(BYSTANDER, SiteMessageKind::LoneBad);
            site.send(ONE_ATTEMPT, SiteMessageKind::Valid);
            // Send a bad message only if there is other traffic. Otherwise it might be the only available probe, and
            // recovery would need an operator.
            if !plan.is_night && plan.traffic != SiteTraffic::Single {
                site.send(
                    self.rng.random_range(plan.interfaces()),
                    SiteMessageKind::Bad,
                );
            }
            self.go_on(length_ms / 2, TRAFFIC_AND_FAULTS)?;
            let longest_ms = if self.rng.random() { 2_000 } else { 20_000 };
            healthy_ms = self.rng.random_range(200..longest_ms);
        }
        Some(())
    }

    fn send_burst(&mut self, messages: usize, activity: BackgroundActivity) -> Option<()> {
        let site = Arc::clone(&self.workload);
        (0..messages).for_each(|_| site.send(BUSIEST, SiteMessageKind::Bad));
        site.send(BUSIEST, SiteMessageKind::Valid);
        if site.plan.is_night {
            self.go_on(25_000, activity)?;
            self.run_for(DISTURBED_MS)?;
            site.ask(Task::Bypass);
            self.await_clerk()?;
        }
        Some(())
    }

    /// Sends a batch of messages with no other traffic, and waits until the batch is done. Unless the batch is a
    /// backlog from an outage, also checks that the status is never critical, up to a minute after the batch is done.
    fn finish_batch(&mut self, batch: Batch) -> Option<()> {
        let site = Arc::clone(&self.workload);
        let begun_ms = self.now_ms();
        if batch.is_backlog {
            site.record().outages.push(begun_ms..begun_ms + 20_000);
        }
        let mut bad_in_a_row = vec![0; site.plan.interfaces().end];
        for number in 0..batch.messages {
            let interface = self.rng.random_range(site.plan.interfaces());
            let is_bad = match batch.layout {
                // Begin a backlog with valid messages. If the only message at a head is a bad one when the outage ends,
                // no probe can show that the outage is over.
                _ if batch.is_backlog && number < 2 * FAILURES => false,
                BadMessageLayout::Block(tenth) => number * 10 / batch.messages == tenth,
                // Avoid five bad messages in a row. A destination cannot try messages behind its head, so it would
                // mistake them for an outage.
                BadMessageLayout::Scattered(one_in) => {
                    self.rng.random_ratio(1, one_in) && bad_in_a_row[interface] < FAILURES - 1
                }
            };
            bad_in_a_row[interface] = if is_bad {
                bad_in_a_row[interface] + 1
            } else {
                0
            };
            site.send(
                interface,
                if is_bad {
                    SiteMessageKind::Bad
                } else {
                    SiteMessageKind::Valid
                },
            );
        }
        if batch.is_backlog {
            return self.finish_sent(IDLE);
        }
        let mut quiet_ms = 0;
        while quiet_ms < 60_000 && self.now_ms() < begun_ms + WITHIN_MS {
            let is_done = site.record().unfinished(u64::MAX).is_none();
            let pause_ms = if is_done { 10_000 } else { 2_000 };
            quiet_ms += if is_done { pause_ms } else { 0 };
            self.run_for(pause_ms)?;
            site.ask(Task::CheckStatus(Severity::Critical));
        }
        self.finish_sent(IDLE)
    }

    /// Runs an ordinary period with some invalid messages, which must raise no warning, and then a faulty software
    /// release that rejects everything.
    fn reject_finally(&mut self) -> Option<()> {
        let site = Arc::clone(&self.workload);
        for period in 0..4 {
            // In one of the periods, send more invalid messages in a row than it takes to open the circuit breaker.
            let invalid = if period == 2 { FAILURES + 1 } else { 2 };
            for _ in 0..invalid {
                site.send(
                    self.rng.random_range(site.plan.interfaces()),
                    SiteMessageKind::Invalid,
                );
            }
            self.go_on(5_000, ORDINARY)?;
            site.ask(Task::CheckStatus(Severity::Warning));
            self.await_clerk()?;
        }
        let start_ms = self.now_ms();
        let length_ms = self.rng.random_range(15_000..30_000);
        site.record().outages.push(start_ms..start_ms + length_ms);
        self.go_on(length_ms, TRAFFIC_AND_FAULTS)
    }

    /// Sends valid messages one at a time, and waits for each to finish.
    fn pass_messages(&mut self, messages: usize) -> Option<()> {
        (0..messages).try_for_each(|_| {
            self.workload.send(BUSIEST, SiteMessageKind::Valid);
            self.finish_sent(IDLE)
        })
    }

    fn await_clerk(&mut self) -> Option<()> {
        self.run_until("everything_ends", WITHIN_MS, |world| {
            world.workload.is_clerk_idle()
        })?;
        self.step()
    }

    /// Runs the simulation until all messages sent so far have finished.
    fn finish_sent(&mut self, activity: BackgroundActivity) -> Option<()> {
        let begun_ms = self.now_ms();
        loop {
            match self.workload.record().unfinished(begun_ms) {
                None => return Some(()),
                Some(message) if self.now_ms() > begun_ms + WITHIN_MS => {
                    self.notes
                        .violation("recovery_needs_nobody", format_args!("{message:?}"));
                }
                Some(_) => {}
            }
            self.go_on(100, activity)?;
        }
    }

    fn go_on(&mut self, ms: u64, activity: BackgroundActivity) -> Option<()> {
        for _ in 0..ms / TICK_MS {
            if activity.traffic && self.is_due(self.workload.plan.interval_ms()) {
                self.send_ordinary();
            }
            if activity.traffic && self.is_due(3_000) {
                self.workload.send(BYSTANDER, SiteMessageKind::Valid);
            }
            if activity.faults && self.is_due(FAULT_EVERY_MS) {
                self.elect_or_restart();
            }
            self.step()?;
        }
        Some(())
    }

    /// Draws whether an event that occurs every `mean_ms` on average occurs in this tick.
    fn is_due(&mut self, mean_ms: u64) -> bool {
        self.rng.random_range(0..mean_ms) < TICK_MS
    }

    fn send_ordinary(&mut self) {
        let plan = &self.workload.plan;
        let interface = if self.rng.random_ratio(1, 10) {
            BUSIEST
        } else {
            self.rng.random_range(plan.interfaces())
        };
        let kind = if self.rng.random_ratio(3, 10) {
            SiteMessageKind::Cached
        } else {
            SiteMessageKind::Valid
        };
        self.workload.send(interface, kind);
        // Send no messages that a stage filters if the outage is reported as "unavailable". Such a message, used as a
        // probe, would resume the suspended stage, and the checks would count an excess probe.
        if plan.dependency.is_stage()
            && plan.outage_symptom != Symptom::Unavailable
            && self.rng.random_ratio(1, 10)
        {
            self.workload.send(interface, SiteMessageKind::Unwanted);
        }
    }

    fn elect_or_restart(&mut self) {
        let site = Arc::clone(&self.workload);
        let now_ms = self.now_ms();
        if !site.record().is_calm(now_ms - COMMIT_MS, now_ms) {
            return;
        }
        let down_ms = self.rng.random_range(200..3_000);
        if site.plan.has_restarts && (!site.plan.has_elections || self.rng.random()) {
            site.record().restarts.push(now_ms);
            self.inject(Fault::ClientCrash { down_ms });
        } else if site.plan.has_elections {
            site.record().elections.push(now_ms);
            let crash = |down| Fault::Crash {
                who: FaultTarget::Leader,
                down,
                down_ms,
            };
            let fault = match self.rng.random_range(0..3) {
                0 => crash(NodeCrashKind::Killed),
                1 => crash(NodeCrashKind::PowerLost),
                _ => Fault::Transfer,
            };
            self.inject(fault);
        }
    }
}
