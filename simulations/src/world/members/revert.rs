//! Reverts one node's disk to an older image. A second node may lag behind. The third node, the witness, has the newer
//! entries but may be unreachable at the time of the revert.

use super::{MembersRun, VOTERS};
use crate::faults::{CutDirection, FaultTarget};
use crate::ledger::label;
use crate::operator::Job;
use crate::points::NodeCrashKind;
use rand::RngExt;

pub(super) const REFUSED: &str = "reverted nodes refused";
pub(super) const TWO_HISTORIES: &str = "reverts that gave two histories";
/// The time after the end of all faults within which the nodes must have detected a revert.
const NOTICED_WITHIN_MS: u64 = 20_000;
const FOR_EVER_MS: u64 = 3_600_000;

impl MembersRun<'_> {
    pub(super) fn revert(&mut self) -> Option<()> {
        // Stop consuming, so that messages stay undelivered: the loss of an already delivered message would go
        // unnoticed.
        self.restart_client(false);
        self.settle()?;
        let reverted = self.world.pick(FaultTarget::Any);
        let lagging = (reverted + self.world.rng.random_range(1..VOTERS)) % VOTERS;
        let witness = VOTERS - reverted - lagging;
        let image = self.world.hosts[reverted].image();
        if self.world.rng.random() {
            self.pass(0..2_000)?;
        }
        if self.world.rng.random_ratio(3, 4) {
            self.world.switch_off(lagging, NodeCrashKind::Killed);
        }
        self.pass(100..4_000)?;
        for _ in 0..self.world.rng.random_range(0..5_u32).saturating_sub(2) {
            self.world.operate(Job::Transfer)?;
            self.pass(100..1_000)?;
        }
        match self.world.rng.random_range(0..5) {
            0 => {}
            1 | 2 => self
                .world
                .cut_off(witness, CutDirection::Both, true, FOR_EVER_MS),
            _ => {
                // Pause the traffic before the witness, the node that has the newest entries, loses power. Otherwise
                // the crash would destroy the only evidence that the latest entries were committed.
                self.world.workload.is_paused.set(true);
                self.world.run_for(5_000)?;
                self.world.switch_off(witness, NodeCrashKind::PowerLost);
                self.world.workload.is_paused.set(false);
            }
        }
        let world = &mut self.world;
        world.notes.line(format_args!(
            "FAULT {} is reverted",
            world.hosts[reverted].name
        ));
        world.switch_off(reverted, NodeCrashKind::PowerLost);
        world.hosts[reverted].revert(image);
        world.watch.reverted();
        world.switch_on(reverted);
        world.switch_on(lagging);
        self.pass(500..12_000)?;
        if self.world.rng.random_ratio(1, 3) {
            self.world.operate(Job::Transfer)?;
        }
        if self.world.rng.random() {
            self.purge_log()?;
        }
        self.world.switch_on(witness);
        self.world.heal();
        self.world.run_for(NOTICED_WITHIN_MS)?;
        self.judge(reverted)
    }

    fn judge(&mut self, reverted: usize) -> Option<()> {
        self.world.operate(Job::Status)?;
        if self.world.operator.saw_two_histories() {
            return self.check_two_histories();
        }
        if self.world.hosts[reverted].running().is_none() {
            self.world.notes.count(REFUSED);
            self.wipe(reverted);
            self.world
                .operator
                .send(Job::Rejoin(self.world.hosts[reverted].id));
        }
        self.restart_client(true);
        self.settle()?;
        self.deliver_all()
    }

    /// Checks that, even after a restart of all nodes, the status stays critical and every acknowledged but undelivered
    /// message is still on some node.
    fn check_two_histories(&mut self) -> Option<()> {
        let world = &mut self.world;
        world.notes.count(TWO_HISTORIES);
        world.workload.is_paused.set(true);
        for at in 0..VOTERS {
            world.take_down(&world.hosts[at].clone(), NodeCrashKind::PowerLost, 100);
        }
        world.run_for(NOTICED_WITHIN_MS / 2)?;
        world.operate(Job::Status)?;
        world.require(
            "two_histories_stay_critical",
            world.operator.saw_two_histories(),
        )?;
        let mut missing = world.workload.missing();
        for host in &world.hosts[..VOTERS] {
            match host.contents() {
                Ok(contents) => missing.retain(|number| !contents.contains(&label(*number))),
                Err(error) => world.notes.violation("acknowledged_is_kept", error),
            }
        }
        if !missing.is_empty() {
            world.notes.violation(
                "acknowledged_is_kept",
                format_args!("no node has {missing:?}"),
            );
        }
        world.step()
    }
}
