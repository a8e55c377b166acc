//! The outages scenario: a [site](crate::site) has an outage, a burst or batch with bad messages, or final rejections,
//! while leaders change and programs restart or crash. A single bad message is sent before and after the incident.

use super::{TICK_MS, World};
use crate::faults::{Fault, FaultTarget};
use crate::operator::Job;
use crate::points::NodeCrashKind;
use crate::site::plan::{
    BUSIEST, BYSTANDER, BadMessageLayout, Batch, FAILURES, Incident, LOOK_AHEAD_MIN, ONE_ATTEMPT,
    SiteTraffic, Symptom,
};
use crate::site::record::{COMMIT_MS, DISTURBED_MS, SiteMessageKind};
use crate::site::{Site, Task, judge};
use rand::RngExt;
use std::mem::take;
use std::sync::Arc;

/// A generous time limit for each phase. The promised limits are checked separately, in `site::judge`.
const WITHIN_MS: u64 = 1_000_000;
/// The time after which traffic stops if programs have crashed, since a message may then wait for five minutes.
const TRAFFIC_AFTER_CRASHES_MS: u64 = 20_000;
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
const FAULTS: BackgroundActivity = BackgroundActivity {
    traffic: false,
    faults: true,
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
        self.send_lone_bad(ORDINARY)?;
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
        self.finish_waiting()?;

        self.pass_messages(LISTED)?;
        self.send_lone_bad(FAULTS)?;
        self.heal();
        let healed_ms = self.converge()?;
        site.ask(Task::ReadDeadLetters);
        self.await_clerk()?;
        judge::judge(&site);
        self.step().map(|()| healed_ms)
    }

    /// Sends a bad message, and a valid one behind it either at once or after the bad one has used up its attempts.
    fn send_lone_bad(&mut self, activity: BackgroundActivity) -> Option<()> {
        self.workload.send(BUSIEST, SiteMessageKind::LoneBad);
        if self.workload.plan.has_filter {
            self.workload.send(BUSIEST, SiteMessageKind::Unwanted);
        }
        if self.rng.random() {
            self.go_on(5_000, activity)?;
        }
        self.workload.send(BUSIEST, SiteMessageKind::Valid);
        self.finish_sent(activity)
    }

    /// Ends the bad messages that still wait for evidence, by sending a valid one behind them.
    fn finish_waiting(&mut self) -> Option<()> {
        for interface in 0..self.workload.plan.interfaces().end {
            let is_waiting = self.workload.record().interfaces[interface]
                .last()
                .is_some_and(|last| last.done_ms.is_none());
            if is_waiting {
                self.workload.send(interface, SiteMessageKind::Valid);
            }
        }
        self.finish_sent(IDLE)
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
            } else if plan.traffic != SiteTraffic::Busy && self.rng.random_ratio(1, 6) {
                // Outlast the five minutes after which a look-ahead starts again.
                500_000
            } else {
                120_000
            };
            let length_ms = self.rng.random_range(longest_ms / 4..longest_ms);
            let start_ms = self.now_ms() + healthy_ms;
            let outage = start_ms..start_ms + length_ms;
            self.notes
                .line(format_args!("SITE has an outage in {outage:?}"));
            site.record().outages.push(outage);
            self.go_on(healthy_ms, TRAFFIC_AND_FAULTS)?;
            site.send(BUSIEST, SiteMessageKind::Valid);
            self.go_on(length_ms / 2, TRAFFIC_AND_FAULTS)?;
            site.send(BYSTANDER, SiteMessageKind::LoneBad);
            site.send(ONE_ATTEMPT, SiteMessageKind::Valid);
            site.send(
                self.rng.random_range(plan.interfaces()),
                SiteMessageKind::Bad,
            );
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
            self.go_on(DISTURBED_MS, IDLE)?;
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
                BadMessageLayout::Block(tenth) => number * 10 / batch.messages == tenth,
                // A longer run of bad messages than a look-ahead passes would need an operator.
                BadMessageLayout::Scattered(one_in) => {
                    self.rng.random_ratio(1, one_in) && bad_in_a_row[interface] < LOOK_AHEAD_MIN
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
            return self.finish_sent(FAULTS);
        }
        let mut quiet_ms = 0;
        while quiet_ms < 60_000 && self.now_ms() < begun_ms + WITHIN_MS {
            let is_done = site.record().unfinished(u64::MAX).is_none();
            let pause_ms = if is_done { 10_000 } else { 2_000 };
            quiet_ms += if is_done { pause_ms } else { 0 };
            self.go_on(pause_ms, IDLE)?;
            site.ask(Task::CheckStatus(usize::MAX));
        }
        self.finish_sent(IDLE)
    }

    /// Runs an ordinary period with some invalid messages, which must be one problem and no alarm, and then a time in
    /// which everything is rejected or refused.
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
            // The other problem is the dead letter of the lone bad message with which every run begins.
            site.ask(Task::CheckStatus(2));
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

    /// Runs the simulation until all valid messages sent so far have finished.
    fn finish_sent(&mut self, mut activity: BackgroundActivity) -> Option<()> {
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
            if self.workload.plan.has_crashes()
                && self.now_ms() > begun_ms + TRAFFIC_AFTER_CRASHES_MS
            {
                activity.traffic = false;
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
            let is_looking_ahead = take(&mut self.workload.record().is_looking_ahead);
            let is_due =
                self.is_due(FAULT_EVERY_MS) || is_looking_ahead && self.rng.random_ratio(1, 3);
            if activity.faults && is_due {
                self.elect_or_restart();
            }
            let crashing = take(&mut self.workload.record().crashing);
            for host in crashing {
                self.workload.record().crashes.push(self.now_ms());
                let down_ms = self.rng.random_range(200..3_000);
                self.crash_client_host(host.to_owned(), down_ms);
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
        if (plan.has_filter
            || plan.dependency.is_stage() && plan.outage_symptom != Symptom::Unavailable)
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
