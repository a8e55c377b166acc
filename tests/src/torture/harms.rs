//! Changes to a cluster's surroundings: how each is made, how `ordo status` must show it, and how it is repaired.

use super::certificates::{Mistake, renew};
use super::hl7::Orders;
use super::operate::{PAUSABLE, next_index};
use super::site::Site;
use super::status::{Restorable, Status};
use super::{proofs, until};
use crate::Node;
use crate::file_damage::copy_directory;
use crate::traffic::Traffic;
use anyhow::{Result, ensure};
use rand::RngExt;
use rand::rngs::StdRng;
use rand::seq::IndexedRandom;
use serde_json::json;
use std::time::Duration;
use tokio::time::sleep;

const DAY_S: i64 = 86_400;
/// Length of an outage or a clock step that ends by itself.
const MOMENT: Duration = Duration::from_secs(4);

/// A change to the surroundings.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub enum Harm {
    /// The share is unmounted for some seconds, which leaves a writable mount point.
    ShareDrops,
    /// The share cannot be read or written.
    ShareFails,
    /// The repository goes back to an earlier state.
    RepositoryRolledBack,
    /// The repository is replaced with an empty one.
    RepositoryEmptied,
    /// A segment after the newest backup is deleted.
    SegmentLost,
    /// A file of the newest backup is deleted or emptied.
    BackupFileLost,
    /// All nodes get certificates without `clientAuth`.
    RenewalForServersOnly,
    /// One node gets TLS files with another mistake.
    BadRenewal,
    /// A node's configuration file is changed so that it would not start.
    BrokenConfiguration,
    /// A node restarts with another setting that must agree.
    SettingDiffers,
    /// One node's clock is days ahead or minutes behind.
    ClockDiffers,
    /// All clocks are days ahead for some seconds.
    ClocksStep,
    /// A node is killed.
    NodeKilled,
    /// A node's process is suspended.
    NodeFrozen,
    /// An interface is paused while its senders wait.
    InterfacePaused,
    /// The gateway's receiver stops answering.
    ReceiverDown,
    /// A node's disk stops responding.
    DiskHangs,
    /// All machines go back to a snapshot. That loses acknowledged messages, so it follows the last round.
    MachinesReverted,
}

/// How `ordo status` must show a harm.
pub struct Notice {
    /// It shows a problem of one of these kinds.
    pub kinds: &'static [&'static str],
    /// The time that the manual states.
    pub within: Duration,
    /// The nodes may make up for it before it is noticed. It need not be shown if a restore proves that.
    pub may_be_harmless: bool,
}

impl Harm {
    /// `None` if nothing is wrong once it has been made.
    pub(super) fn notice(self, site: &Site) -> Option<Notice> {
        let (kinds, seconds): (&[&str], u64) = match self {
            Self::ShareFails => (&["backup", "backup_not_restorable"], 60),
            _ if self.damages_repository() => (&["backup_not_restorable"], 60),
            Self::RenewalForServersOnly | Self::BadRenewal => (&["certificate"], 30),
            Self::BrokenConfiguration => (&["configuration_file"], 10),
            Self::SettingDiffers => (&["settings_differ"], 10),
            Self::ClockDiffers => (&["clocks_differ"], 10),
            Self::NodeKilled | Self::NodeFrozen => (&["node_down"], 10),
            Self::DiskHangs => (&["storage_stalled"], 10),
            Self::MachinesReverted => (&["history_forked"], 30),
            Self::InterfacePaused => (&["sender_refused"], 10),
            Self::ReceiverDown => (&["destination_unreachable"], 10),
            _ => return None,
        };
        Some(Notice {
            kinds,
            within: Duration::from_secs(seconds),
            may_be_harmless: self == Self::ShareDrops
                || self.damages_repository() && site.backs_up_often,
        })
    }

    /// The kinds of problems that it can cause besides that of its notice, while it lasts or just afterwards.
    pub(super) const fn side_effects(self) -> &'static [&'static str] {
        match self {
            _ if self.damages_repository() => &["backup", "backup_not_restorable"],
            Self::RenewalForServersOnly | Self::BadRenewal => &["configuration_file"],
            Self::InterfacePaused => &["paused"],
            Self::ClocksStep | Self::ClockDiffers => &["clocks_differ", "own_clock"],
            Self::SettingDiffers => &["backup", "peer_connection", "node_lagging"],
            Self::NodeKilled | Self::NodeFrozen | Self::DiskHangs | Self::MachinesReverted => {
                // The node may have been taking a backup.
                &["no_quorum", "peer_connection", "node_lagging", "backup"]
            }
            _ => &[],
        }
    }

    /// The kind of problem that it can leave for longer than a run lasts.
    pub(super) const fn lasting_effect(self) -> Option<&'static str> {
        match self {
            _ if self.damages_repository() => Some("backup_retention"),
            Self::MachinesReverted => Some("history_forked"),
            _ => None,
        }
    }

    const fn damages_repository(self) -> bool {
        matches!(
            self,
            Self::ShareDrops
                | Self::RepositoryRolledBack
                | Self::RepositoryEmptied
                | Self::SegmentLost
                | Self::BackupFileLost
        )
    }

    /// Makes the change; one that concerns a single node, to that at `place`. Returns the details.
    pub(super) async fn inject(
        self,
        site: &mut Site,
        orders: &Orders,
        place: usize,
        rng: &mut StdRng,
    ) -> Result<String> {
        let node = format!("node {}", site.nodes.nodes[place].id);
        match self {
            Self::ShareDrops => {
                site.repository.unmount(true)?;
                sleep(MOMENT).await;
                site.repository.mount()?;
            }
            Self::ShareFails => site.repository.unmount(false)?,
            Self::RepositoryRolledBack => site.repository.roll_back().await?,
            Self::RepositoryEmptied => site.repository.empty()?,
            Self::SegmentLost => return site.repository.lose_segment(rng).await,
            Self::BackupFileLost => return site.repository.lose_file(rng),
            Self::RenewalForServersOnly => {
                (0..3).try_for_each(|it| renew(&site.nodes, it, Some(Mistake::NoClientAuth)))?;
            }
            Self::BadRenewal => {
                let mistake = *pick(&MISTAKES, rng);
                renew(&site.nodes, place, Some(mistake))?;
                return Ok(format!("{node}, {mistake:?}"));
            }
            Self::BrokenConfiguration => {
                let (old, new) = *pick(&BREAKING_EDITS, rng);
                edit(site, place, old, new)?;
                return Ok(format!("{node}, {new:?} for {old:?}"));
            }
            Self::SettingDiffers => {
                let (old, new) = *pick(&DIFFERING_EDITS, rng);
                edit(site, place, old, new)?;
                restart(site, place).await?;
                return Ok(format!("{node}, {new:?} for {old:?}"));
            }
            Self::ClockDiffers => {
                // The certificates' validity begins an hour early.
                let ahead_s = *pick(&[3 * DAY_S, 600, -600], rng);
                site.set_clock(place, ahead_s)?;
                return Ok(format!("{node}, by {ahead_s} s"));
            }
            Self::ClocksStep => step_clocks(site).await?,
            Self::NodeKilled => return site.nodes.nodes[place].kill().map(|()| node),
            Self::NodeFrozen => return site.nodes.nodes[place].signal("STOP").map(|()| node),
            Self::InterfacePaused => {
                let line = format!("interface pause {PAUSABLE}");
                until(&line, async || site.ordo(&line).await?.ok()).await?;
            }
            Self::ReceiverDown => orders.set_lab_down(true),
            Self::DiskHangs => {
                if rng.random() {
                    site.lead(place).await?;
                }
                return site.set_disk_hung(place, true).map(|()| node);
            }
            Self::MachinesReverted => unreachable!("it has no round"),
        }
        Ok(String::new())
    }

    /// Does what an operator would. Damage in the repository is left to the nodes.
    pub(super) async fn repair(
        self,
        site: &mut Site,
        (traffic, orders): (&Traffic, &Orders),
        place: usize,
    ) -> Result<()> {
        match self {
            Self::DiskHangs => {
                proofs::messages_flow(traffic).await?;
                proofs::no_other_can_stop(site, place).await?;
                site.set_disk_hung(place, false)?;
            }
            Self::ShareFails => site.repository.mount()?,
            Self::RenewalForServersOnly => {
                (0..3).try_for_each(|it| renew(&site.nodes, it, None))?;
            }
            Self::BadRenewal => renew(&site.nodes, place, None)?,
            Self::BrokenConfiguration => site.configure(place, site.configuration(place))?,
            Self::SettingDiffers => {
                site.configure(place, site.configuration(place))?;
                restart(site, place).await?;
            }
            Self::ClockDiffers => site.set_clock(place, 0)?,
            Self::NodeKilled => {
                proofs::no_other_can_stop(site, place).await?;
                site.start_node(place).await?;
            }
            Self::NodeFrozen => {
                proofs::no_other_can_stop(site, place).await?;
                site.nodes.nodes[place].signal("CONT")?;
            }
            Self::InterfacePaused => {
                let body = json!({ "interface": PAUSABLE, "settings": { "paused": false } });
                let resume = async || site.browser.post_json("/interface/update", &body).await;
                until("the interface to be resumed", resume).await?;
            }
            Self::ReceiverDown => orders.set_lab_down(false),
            _ => {}
        }
        Ok(())
    }

    /// True if it could make the nodes prune backups that they must keep, or stop taking them.
    pub(super) const fn concerns_clocks(self) -> bool {
        matches!(self, Self::ClockDiffers | Self::ClocksStep)
    }
}

const MISTAKES: [Mistake; 8] = [
    Mistake::NoClientAuth,
    Mistake::NoServerAuth,
    Mistake::UnknownIssuer,
    Mistake::Expired,
    Mistake::NotYetValid,
    Mistake::OtherNodesName,
    Mistake::OldKey,
    Mistake::Truncated,
];

/// Texts of a configuration, and replacements with which a node does not start.
const BREAKING_EDITS: [(&str, &str); 6] = [
    ("[raft]", "[raft"),
    ("heartbeat_ms", "heart_beat_ms"),
    ("heartbeat_ms = 300", "heartbeat_ms = 0"),
    ("backup.pub", "missing.pub"),
    ("ca.crt", "missing.crt"),
    ("node_id = ", "node_id = 1"),
];

/// Texts of a configuration, and replacements that are harmful on one node alone.
const DIFFERING_EDITS: [(&str, &str); 4] = [
    ("backup.pub", "other.pub"),
    ("keep_for_ms = \"1d\"", "keep_for_ms = \"12h\""),
    ("heartbeat_ms = 300", "heartbeat_ms = 250"),
    ("[access]", "[access]\nstreams_per_identity = 500"),
];

fn pick<'a, T>(choices: &'a [T], rng: &mut impl RngExt) -> &'a T {
    choices.choose(rng).expect("there are choices")
}

fn edit(site: &Site, place: usize, old: &str, new: &str) -> Result<()> {
    let text = site.configuration(place);
    ensure!(text.contains(old), "the configuration lacks {old:?}");
    site.configure(place, &text.replacen(old, new, 1))
}

async fn restart(site: &mut Site, place: usize) -> Result<()> {
    site.stop_node(place).await?;
    site.start_node(place).await
}

/// Sets all clocks beyond the time for which backups are kept, and back.
async fn step_clocks(site: &Site) -> Result<()> {
    (0..3).try_for_each(|place| site.set_clock(place, 3 * DAY_S))?;
    sleep(MOMENT).await;
    (0..3).try_for_each(|place| site.set_clock(place, 0))
}

/// Takes a snapshot of all machines, lets the archive get ahead of it, and goes back to it.
pub(super) async fn revert_machines(site: &mut Site) -> Result<()> {
    let copy = |node: &Node| node.data.with_extension("snapshot");
    site.nodes.nodes.iter_mut().try_for_each(Node::kill)?;
    for node in &site.nodes.nodes {
        copy_directory(&node.data, &copy(node))?;
    }
    site.nodes.start_all()?;
    write_and_archive(site).await?;
    site.nodes.nodes.iter_mut().try_for_each(Node::kill)?;
    for node in &site.nodes.nodes {
        std::fs::remove_dir_all(&node.data)?;
        std::fs::rename(copy(node), &node.data)?;
    }
    site.nodes.start_all()
}

/// Commits an entry, and waits until the repository is said to restore it.
pub(super) async fn write_and_archive(site: &Site) -> Result<Restorable> {
    let index = next_index(site).await?;
    let line = format!("interface create written/{index}");
    until(&line, async || site.ordo(&line).await?.ok()).await?;
    Status::green(site, index).await
}
