//! Checks that a follower with a busy disk is not mistaken for one with a different fault.

use super::{MembersRun, VOTERS, WITHIN_MS};
use crate::checker::RaftStatus;
use crate::faults::FaultTarget;
use crate::points::NodeCrashKind;

const INSTALL_MS: u64 = 8_000;

impl MembersRun<'_> {
    /// Checks that the leader keeps its quorum while the only other running voter is slowly installing a snapshot.
    pub(super) fn install_slowly(&mut self) -> Option<()> {
        let leader = self.world.pick(FaultTarget::Leader);
        let behind = (leader + 1) % VOTERS;
        let host = self.world.hosts[behind].clone();
        self.world.switch_off(behind, NodeCrashKind::Killed);
        self.pass(1_000..2_000)?;
        self.purge_log()?;
        host.degrade(|faults| faults.install_ms = INSTALL_MS);
        let world = &mut self.world;
        world.switch_on(behind);
        world.run_until("everything_heals", WITHIN_MS, |_| {
            host.running()
                .is_some_and(|node| node.store.is_receiving_snapshot())
        })?;
        let third = world.hosts[(leader + 2) % VOTERS].clone();
        world.take_down(&third, NodeCrashKind::Killed, WITHIN_MS);
        world.run_for(INSTALL_MS - 1_000)?;
        world.require(
            "an_installation_keeps_the_quorum",
            world.hosts[leader].has_quorum(),
        )?;
        self.settle()
    }

    /// Checks that slow syncs do not delay the start of an election after the leader crashes.
    pub(super) fn sync_slowly(&mut self) -> Option<()> {
        for host in &self.world.hosts {
            host.degrade(|faults| faults.write_ms = 450);
        }
        self.pass(6_000..8_000)?;
        let world = &mut self.world;
        let (term, leader) = world.leadership()?;
        world.take_down(
            &world.hosts[leader].clone(),
            NodeCrashKind::Killed,
            WITHIN_MS,
        );
        // The new term becomes visible once the candidate's vote is saved, which takes up to three syncs.
        world.run_until("slow_syncs_delay_no_candidate", 3_500, |world| {
            let mut running = world.hosts.iter().filter_map(|host| RaftStatus::of(host));
            running.any(|status| status.term > term)
        })?;
        self.settle()
    }
}
