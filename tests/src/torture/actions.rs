//! What operators do. Each action compares what was announced with what happened, as the client library reads it.

use super::certificates::renew;
use super::repository::LOCATION;
use super::site::Site;
use super::until;
use crate::clients::{consume, staged, worker};
use anyhow::{Context, Result, ensure};
use ordo_client::{Message, proto};
use rand::RngExt;
use rand::rngs::StdRng;
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};
use std::fmt::{Debug, Write as _};

/// The stage in which the operators' messages fail.
pub(super) const STAGE: &str = "desk";

/// Something that an operator does.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub enum Action {
    /// Discards or redrives dead letters with the CLI or the API: as a dry run, for real, and again.
    DeadLetters,
    /// Does that in the console, and confirms the preview twice after another message has failed.
    LateConfirmation,
    /// Confirms a discard after the interface was deleted and created again.
    StaleConfirmation,
    /// Applies a CSV file with the CLI or the API: as a dry run, for real, and again.
    Apply,
    /// Applies a file that omits `keep_payload`, where payloads are kept.
    ApplyWithoutRetention,
    /// Takes a backup, tries one without the key, and prunes: as a dry run, and for real.
    BackUpAndPrune,
    /// Renews a node's certificate and makes the node the leader.
    RenewAndTransfer,
    /// Kills and starts the gateway and the web server.
    RestartServers,
}

/// What happened differs from what was announced. Unlike a command that fails, no change of the leader explains it.
#[derive(Debug)]
pub struct Mismatch(String);

/// Interfaces for one action, which nobody else uses.
struct Desk<'a> {
    site: &'a Site,
    prefix: String,
}

impl Action {
    /// True if it can be done during any harm. The others need a healthy site, or change its processes.
    pub(super) const fn fits_any_harm(self) -> bool {
        !matches!(
            self,
            Self::BackUpAndPrune | Self::RenewAndTransfer | Self::RestartServers
        )
    }

    /// Does an action that needs the site for itself.
    pub(super) async fn run_alone(self, site: &mut Site, rng: &mut StdRng) -> Result<()> {
        if self == Self::BackUpAndPrune {
            site.lasting.push("backup_retention");
        }
        if self != Self::RestartServers {
            return self.run(site, rng).await;
        }
        site.step("  the gateway and the web server are killed and started");
        site.gateway.restart().await?;
        site.web.restart().await
    }

    /// Does the action, and deletes its interfaces. One that a change of the leader interrupts is done again.
    pub(super) async fn run(self, site: &Site, rng: &mut StdRng) -> Result<()> {
        let admin = site.cluster.admin();
        let term = async || {
            let status = admin.cluster_status().await?;
            ensure!(status.leader_confirmed, "there is no leader");
            Ok(status.term)
        };
        let mut attempts = 0;
        loop {
            attempts += 1;
            let prefix = format!("desk/{:08x}/", rng.random::<u32>());
            let desk = Desk { site, prefix };
            let before = until("a leader", term).await?;
            let result = desk.run(self, rng).await;
            until("the interfaces to be deleted", async || desk.clear().await).await?;
            match result {
                Err(error)
                    if attempts < 3
                        && !error.is::<Mismatch>()
                        && until("a leader", term).await? != before =>
                {
                    site.step(format!("  the leader changed during {self:?}: {error:#}"));
                }
                result => return result.with_context(|| format!("{self:?} failed")),
            }
        }
    }
}

impl Desk<'_> {
    async fn run(&self, action: Action, rng: &mut StdRng) -> Result<()> {
        let verb = if rng.random() { "discard" } else { "redrive" };
        let over_http = rng.random();
        let count = rng.random_range(1..=4);
        match action {
            Action::DeadLetters => self.dead_letters(verb, over_http, count).await,
            Action::LateConfirmation => self.late_confirmation(verb, count).await,
            Action::StaleConfirmation => self.stale_confirmation(rng.random()).await,
            Action::Apply => self.apply(over_http, rng).await,
            Action::ApplyWithoutRetention => self.apply_without_retention(over_http).await,
            Action::BackUpAndPrune => self.back_up_and_prune(count).await,
            Action::RenewAndTransfer => {
                let place = rng.random_range(0..3);
                let id = self.site.nodes.nodes[place].id;
                (self.site).step(format!("  node {id} gets a new certificate, and leads"));
                renew(&self.site.nodes, place, None)?;
                self.site.lead(place).await
            }
            Action::RestartServers => unreachable!("it needs the site for itself"),
        }
    }

    async fn dead_letters(&self, verb: &str, over_http: bool, count: u64) -> Result<()> {
        let site = self.site;
        let prefix = self.name("lab/");
        site.step(format!("  {verb} dead letters with {}", tool(over_http)));
        self.fail(&[("lab/a", count), ("lab/b", 1), ("labs", 1)])
            .await?;
        let change = async |dry_run: bool| {
            let outcome = if over_http {
                let body = json!({ "prefix": prefix, "dry_run": dry_run });
                let path = format!("/dead-letters/{verb}");
                site.browser.post_json(&path, &body).await?
            } else {
                let line = format!("dlq {verb} --prefix {prefix} {}", flag(dry_run));
                site.json(&line).await?
            };
            // The command line reports a redrive as a repair.
            let steps = outcome["steps"].as_array();
            let sent = steps.map(|all| all.iter().filter_map(|it| it["messages"].as_u64()).sum());
            let changed = outcome["total"]["changed"].as_u64().or(sent);
            changed.with_context(|| outcome.to_string())
        };
        let before = self.open_dead_letters().await?;
        let announced = change(true).await?;
        same("the dry run's count", announced, count + 1)?;
        same("after the dry run", self.open_dead_letters().await?, before)?;
        let left = BTreeSet::from([(self.name("labs"), 1)]);
        for expected in [announced, 0] {
            same("the reported count", change(false).await?, expected)?;
            same(
                "the dead letters left",
                &self.open_dead_letters().await?,
                &left,
            )?;
        }
        Ok(())
    }

    async fn late_confirmation(&self, verb: &str, count: u64) -> Result<()> {
        (self.site).step(format!("  {verb} dead letters from an old preview"));
        self.fail(&[("a", count), ("b", 1)]).await?;
        let mut session = self.site.browser.log_in().await?;
        let path = format!("/actions/{verb}?prefix={}", self.prefix);
        let preview = session.get(&path).await?;
        let title = format!("{verb} {} dead letters", count + 1);
        let text = preview.text().to_lowercase();
        expect(text.contains(&title), format!("no {title:?} in: {text}"))?;
        self.fail(&[("a", 1), ("c", 1)]).await?;
        let left = BTreeSet::from([(self.name("a"), count + 1), (self.name("c"), 1)]);
        for _ in 0..2 {
            let result = session.confirm(&preview).await?;
            ensure!(result.says_done(), "{}", result.text());
            same(
                "the dead letters left",
                &self.open_dead_letters().await?,
                &left,
            )?;
        }
        Ok(())
    }

    async fn stale_confirmation(&self, is_one: bool) -> Result<()> {
        (self.site).step("  discard from the preview of a deleted interface");
        self.fail(&[("a", 1)]).await?;
        let mut session = self.site.browser.log_in().await?;
        let sequence = if is_one { "&sequence=1" } else { "" };
        let path = format!("/actions/discard?interface={}{sequence}", self.name("a"));
        let preview = session.get(&path).await?;
        let line = format!("interface delete {} --discard", self.name("a"));
        self.site.ordo(&line).await?.ok()?;
        self.fail(&[("a", 1)]).await?;
        let result = session.confirm(&preview).await?;
        let left = BTreeSet::from([(self.name("a"), 1)]);
        same(
            "the new dead letters",
            self.open_dead_letters().await?,
            left,
        )?;
        let text = format!("nothing was discarded, but: {}", result.text());
        expect(!result.says_done(), text)
    }

    async fn apply(&self, over_http: bool, rng: &mut StdRng) -> Result<()> {
        (self.site).step(format!("  apply files with {}", tool(over_http)));
        for _ in 0..2 {
            let mut declared = BTreeMap::from([(self.name("always"), 100)]);
            for name in ["a", "b", "c", "d"] {
                if rng.random_bool(0.6) {
                    declared.insert(self.name(name), 100 * rng.random_range(1..=2));
                }
            }
            let mut csv = "name,window\n".to_owned();
            for (name, window) in &declared {
                writeln!(csv, "{name},{window}")?;
            }
            let window = |config: &proto::InterfaceConfig| config.window;
            let before = self.settings(window).await?;
            let announced = self.apply_file(&csv, over_http, true).await?;
            same("after the dry run", &self.settings(window).await?, &before)?;
            let mut differing: BTreeSet<_> = before.keys().chain(declared.keys()).collect();
            differing.retain(|name| before.get(*name) != declared.get(*name));
            let differing = differing.into_iter().map(String::as_str).collect();
            same("the announced interfaces", changed(&announced), differing)?;
            let done = self.apply_file(&csv, over_http, false).await?;
            same("the changes", &done["groups"], &announced["groups"])?;
            same("the interfaces", self.settings(window).await?, declared)?;
            let again = self.apply_file(&csv, over_http, false).await?;
            same("a second run's changes", changed(&again), BTreeSet::new())?;
        }
        Ok(())
    }

    async fn apply_without_retention(&self, over_http: bool) -> Result<()> {
        let site = self.site;
        let name = self.name("a");
        let tool = tool(over_http);
        site.step(format!("  apply a file without keep_payload with {tool}"));
        let line = format!("interface create {name} --keep-payload 7d");
        site.ordo(&line).await?.ok()?;
        let _consumer = consume(&site.cluster, &[&name])?;
        let producer = site.cluster.producer().start()?;
        producer.send(&name, Message::new("kept")).await?;
        until("the message to be delivered", async || {
            let now = site.cluster.admin().get_interface(&name).await?;
            ensure!(now.destinations.iter().all(|it| it.checkpoint == 1));
            Ok(())
        })
        .await?;
        let csv = format!("name,window\n{name},100\n");
        for dry_run in [true, false] {
            match self.apply_file(&csv, over_http, dry_run).await {
                Ok(report) => expect(false, format!("kept payloads would go: {report}"))?,
                Err(error) if error.to_string().contains("keep_payload") => {}
                Err(error) => return Err(error),
            }
        }
        let hours = self.settings(|config| config.keep_payload_hours).await?;
        same("the retention", hours, BTreeMap::from([(name, 7 * 24)]))
    }

    async fn apply_file(&self, csv: &str, over_http: bool, dry_run: bool) -> Result<Value> {
        let site = self.site;
        let prefix = &self.prefix;
        if over_http {
            let query = format!("format=csv&prefix={prefix}&prune=true&dry_run={dry_run}");
            let path = format!("/interfaces/apply?{query}");
            return site.browser.post(&path, "text/csv", csv.to_owned()).await;
        }
        std::fs::write(site.file("desk.csv"), csv)?;
        let line = format!("apply desk.csv --prefix {prefix} --prune {}", flag(dry_run));
        site.json(&line).await
    }

    async fn back_up_and_prune(&self, keep: u64) -> Result<()> {
        let site = self.site;
        site.step(format!("  take a backup, and prune all but {keep}"));
        let create = format!("backup create --to {LOCATION}");
        (site.json(&format!("{create} --recipients-file backup.pub"))).await?;
        let without_key = site.ordo(&create).await?;
        expect(!without_key.is_ok(), without_key.to_string())?;
        let prune = format!("backup prune --from {LOCATION} --keep {keep}");
        let before = site.repository.manifests();
        let announced = site.json(&format!("{prune} --dry-run")).await?;
        let is_all_there = before.iter().all(|manifest| manifest.exists());
        expect(is_all_there, "the dry run deleted a backup".to_owned())?;
        let done = site.json(&prune).await?;
        let after = site.repository.manifests();
        // A scheduled backup in between changes which are the newest.
        if after.iter().all(|manifest| before.contains(manifest)) {
            let deleted = &announced["deleted_backups"];
            same("the deleted backups", &done["deleted_backups"], deleted)?;
            let left = after.iter().filter_map(|it| it.file_stem()?.to_str());
            let kept = announced["kept_backups"].as_array().into_iter().flatten();
            let kept: BTreeSet<_> = kept.filter_map(Value::as_str).collect();
            same("the kept backups", left.collect(), kept)?;
        }
        Ok(())
    }

    fn name(&self, name: &str) -> String {
        format!("{}{name}", self.prefix)
    }

    async fn interfaces(&self) -> Result<Vec<proto::Interface>> {
        let admin = self.site.cluster.admin();
        Ok(admin.all_interfaces(&self.prefix).await?)
    }

    async fn settings(
        &self,
        setting: impl Fn(&proto::InterfaceConfig) -> u32,
    ) -> Result<BTreeMap<String, u32>> {
        let of = |it: proto::Interface| (it.name, setting(&it.config.unwrap_or_default()));
        Ok(self.interfaces().await?.into_iter().map(of).collect())
    }

    /// Adds dead letters to interfaces, which it creates if necessary. No worker is left to take a redrive.
    async fn fail(&self, counts: &[(&str, u64)]) -> Result<()> {
        let cluster = &self.site.cluster;
        let existing = self.interfaces().await?;
        let producer = cluster.producer().start()?;
        let _worker = worker(cluster, &[STAGE])?;
        for (name, count) in counts {
            let name = self.name(name);
            if existing.iter().all(|it| it.name != name) {
                (cluster.admin().create_interface(&name, staged(&[STAGE]))).await?;
            }
            for _ in 0..*count {
                producer.send(&name, Message::new("bad")).await?;
            }
        }
        until("the messages to fail", async || {
            let all = self.interfaces().await?;
            ensure!(all.iter().all(|it| it.watermark == it.last_sequence));
            Ok(())
        })
        .await
    }

    /// The interfaces and sequences of the dead letters that are neither discarded nor redriven.
    async fn open_dead_letters(&self) -> Result<BTreeSet<(String, u64)>> {
        let admin = self.site.cluster.admin();
        let mut open = BTreeSet::new();
        for interface in self.interfaces().await? {
            let page = admin.list_dead_letters(&interface.name, 0, 0).await?;
            let dead_letters = page.dead_letters.iter().filter(|it| it.redriven_as == 0);
            open.extend(dead_letters.map(|it| (interface.name.clone(), it.sequence)));
        }
        Ok(open)
    }

    async fn clear(&self) -> Result<()> {
        for interface in self.interfaces().await? {
            let admin = self.site.cluster.admin();
            admin.delete_interface(&interface.name, true).await?;
        }
        Ok(())
    }
}

/// The interfaces that the report of an `apply` lists.
fn changed(report: &Value) -> BTreeSet<&str> {
    let groups = report["groups"].as_array().into_iter().flatten();
    let names = groups.filter_map(|group| group["interfaces"].as_array());
    names.flatten().filter_map(Value::as_str).collect()
}

const fn tool(over_http: bool) -> &'static str {
    if over_http { "the API" } else { "the CLI" }
}

const fn flag(dry_run: bool) -> &'static str {
    if dry_run { "--dry-run" } else { "" }
}

fn same<T: Debug + PartialEq>(what: &str, found: T, expected: T) -> Result<()> {
    let text = format!("{what}: {found:?} instead of {expected:?}");
    expect(found == expected, text)
}

fn expect(holds: bool, text: String) -> Result<()> {
    ensure!(holds, Mismatch(text));
    Ok(())
}

impl std::fmt::Display for Mismatch {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "what happened is not what was announced: {}", self.0)
    }
}

impl std::error::Error for Mismatch {}
