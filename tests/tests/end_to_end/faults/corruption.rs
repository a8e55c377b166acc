//! Flips, truncates and deletes bytes in one node's directory. The node either refuses to start and names the file, or
//! goes on with the same state as the others, but never with another one. The cluster works without it meanwhile.

use ordo_tests::clients::{consume, create, send_singly, staged};
use ordo_tests::file_damage::{Harm, files, flip, fullest_segment, harm};
use ordo_tests::{Nodes, STABLE_LEADER, eventually, until};
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;

/// Takes snapshots every few entries, with a log that begins after them, so that there is a file of every kind.
const SMALL_SNAPSHOTS: &str = "[raft]\nsnapshot_entries = 100\nkeep_entries = 0\n";
const SEED: u64 = 7;
const HASHED_WITHIN: Duration = Duration::from_secs(10);

/// A file of a node's directory.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Place {
    Segment,
    Meta,
    Identity,
    Table,
    Manifest,
    Current,
    SnapshotManifest,
    SnapshotTable,
}

/// Allowed reaction of the node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Then {
    /// It does not start, and names the file.
    Refuses,
    /// It has the data elsewhere: in the other slot, or in the state beside the snapshot.
    GoesOn,
    /// The file is read late or never: the node stops when it reads the damage, and names the file.
    RefusesWhenRead,
}

use Harm::{Delete, Flip, Truncate};
use Place::{Current, Identity, Manifest, Meta, Segment, SnapshotManifest, SnapshotTable, Table};
use Then::{GoesOn, Refuses, RefusesWhenRead};

const CASES: [(Place, Harm, Then); 26] = [
    (Segment, Flip, Refuses),
    (Segment, Flip, Refuses),
    (Segment, Flip, Refuses),
    (Segment, Truncate, Refuses),
    (Segment, Delete, Refuses),
    // One of two slots.
    (Meta, Flip, GoesOn),
    (Meta, Truncate, Refuses),
    (Meta, Delete, Refuses),
    (Identity, Flip, Refuses),
    (Identity, Truncate, Refuses),
    (Identity, Delete, Refuses),
    (Table, Flip, RefusesWhenRead),
    (Table, Flip, RefusesWhenRead),
    (Table, Flip, RefusesWhenRead),
    (Table, Flip, RefusesWhenRead),
    (Table, Truncate, Refuses),
    (Table, Delete, Refuses),
    (Manifest, Flip, Refuses),
    (Manifest, Truncate, RefusesWhenRead),
    (Manifest, Delete, Refuses),
    (Current, Flip, Refuses),
    (Current, Truncate, Refuses),
    (Current, Delete, Refuses),
    (SnapshotManifest, Flip, Refuses),
    (SnapshotManifest, Delete, Refuses),
    // The node itself no longer needs the file: whoever receives it checks it.
    (SnapshotTable, Delete, GoesOn),
];

impl Place {
    /// Finds the file, and the number of its bytes in use if that is not all.
    fn find(self, data: &Path, rng: &mut StdRng) -> (PathBuf, Option<u64>) {
        let newest = |directory: &str| {
            let directories = fs::read_dir(data.join(directory)).unwrap();
            directories
                .map(|entry| entry.unwrap().path())
                .max()
                .unwrap()
        };
        let one = |directory: &Path, wanted: fn(&str) -> bool, rng: &mut StdRng| {
            let found = files(directory, wanted).unwrap();
            assert!(!found.is_empty(), "{self:?} in {}", directory.display());
            found[rng.random_range(0..found.len())].clone()
        };
        let file = match self {
            Segment => {
                let (segment, used) = fullest_segment(&data.join("log")).unwrap();
                // This is the edge of the fault model: the last batch, while no marker covers it. An idle writer's
                // marker covers everything except itself, which is one block.
                return (segment, Some(used - 4096));
            }
            Meta => data.join("log/META"),
            Identity => data.join("IDENTITY"),
            Table => one(&newest("state"), |name| name.ends_with(".sst"), rng),
            Manifest => one(&newest("state"), |name| name.starts_with("MANIFEST-"), rng),
            Current => one(&newest("state"), |name| name == "CURRENT", rng),
            SnapshotManifest => newest("snapshots").join("MANIFEST.ordo"),
            SnapshotTable => one(&newest("snapshots"), |name| name.ends_with(".sst"), rng),
        };
        (file, None)
    }
}

struct Broken {
    nodes: Nodes,
    place: usize,
    sent: u64,
    rng: StdRng,
}

impl Broken {
    async fn more(&mut self) {
        let cluster = self.nodes.cluster().unwrap();
        send_singly(&cluster, self.sent + 1, self.sent + 30)
            .await
            .unwrap();
        self.sent += 30;
    }

    /// Stops the node with its files at rest: it is killed, but only after the log's idle marker was written.
    async fn stop(&mut self) {
        self.nodes.agree().await;
        if self.rng.random() {
            assert!(self.nodes.nodes[self.place].stop().await.unwrap().success())
        } else {
            idle(&self.nodes.nodes[self.place].data.join("log")).await;
            self.nodes.nodes[self.place].kill().unwrap();
        }
    }

    /// Starts the damaged node; if it did not go on, the error contains its output.
    async fn start(&mut self) -> Result<(), String> {
        let place = self.place;
        self.nodes.nodes[place].start().unwrap();
        eventually("the harmed node to serve or to end", async || {
            if self.nodes.nodes[place].runs() {
                self.nodes.status(place).await.map(|_| true)
            } else {
                Some(false)
            }
        })
        .await;
        // This reads every row; and everything applied from now on must match the others.
        let leader = self.nodes.leader().await;
        let ended = eventually("the harmed node to agree or to end", async || {
            if !self.nodes.nodes[place].runs() {
                return Some(true);
            }
            let (Some(theirs), Some(ours)) = (
                self.nodes.status_with_hash(leader, HASHED_WITHIN).await,
                self.nodes.status_with_hash(place, HASHED_WITHIN).await,
            ) else {
                return None;
            };
            if ours.applied_index != theirs.applied_index {
                return None;
            }
            assert_eq!(
                ours.state_hash, theirs.state_hash,
                "another state than the others'"
            );
            Some(false)
        })
        .await;
        if !ended {
            return Ok(());
        }
        let status = self.nodes.nodes[place].ended().await;
        let said = self.nodes.nodes[place].said();
        assert_eq!(
            status.code(),
            Some(10),
            "the status of damaged storage: {said}"
        );
        assert_ne!(leader, place, "it never led");
        Err(said)
    }
}

/// Waits until the log's files have stopped changing: the idle writer's marker is the last write.
async fn idle(log: &Path) {
    let mut before = Vec::new();
    eventually("an idle log", async || {
        let now: Vec<_> = files(log, |name| name.ends_with(".segment"))
            .unwrap()
            .iter()
            .map(|file| fs::metadata(file).unwrap().modified().unwrap())
            .collect();
        let idle = now == before
            && now
                .iter()
                .all(|at| at.elapsed().is_ok_and(|since| since.as_millis() > 300));
        before = now;
        idle.then_some(())
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_harmed_file_is_named_or_made_good_and_never_believed() {
    let nodes = Nodes::running(3, SMALL_SNAPSHOTS).await.unwrap();
    create(&nodes.cluster().unwrap(), "lab", &[]).await;
    let mut broken = Broken {
        nodes,
        place: 0,
        sent: 0,
        rng: StdRng::seed_from_u64(SEED),
    };
    for _ in 0..8 {
        broken.more().await;
    }
    broken.place = broken.nodes.follower().await;
    eventually("snapshots on the node to be harmed", async || {
        let status = broken.nodes.status(broken.place).await?;
        (status.snapshot_index > 100).then_some(())
    })
    .await;
    broken.stop().await;
    let is_full = std::env::var_os("ORDO_TEST_FULL").is_some();
    for (at, (place, kind, then)) in CASES.into_iter().enumerate() {
        let data = broken.nodes.nodes[broken.place].data.clone();
        let (file, used) = place.find(&data, &mut broken.rng);
        let whole = fs::read(&file).unwrap();
        let done = harm(&file, kind, used, &mut broken.rng).unwrap();
        // A case that is left out still takes its random numbers, so that the others harm the same bytes in both sizes.
        if !is_full && CASES[..at].contains(&(place, kind, then)) {
            fs::write(&file, whole).unwrap();
            continue;
        }
        broken.more().await;
        let started = broken.start().await;
        println!(
            "{done}: {}",
            started.as_ref().map_or("refused", |()| "goes on")
        );
        match started {
            Ok(()) => assert_ne!(then, Refuses, "{done}: and it went on"),
            Err(said) => {
                assert_ne!(then, GoesOn, "{done}: {said}");
                let name = file.file_name().unwrap().to_string_lossy();
                let named = match place {
                    // It contains a single name, without a checksum: the file reported as missing may be the one it
                    // seems to name.
                    Current => said.contains(&*name) || said.contains("MANIFEST-"),
                    // RocksDB says that a table's properties are damaged, and not whose.
                    Table | SnapshotTable => said.contains(&*name) || said.contains("properties"),
                    // There is one manifest in a snapshot's directory.
                    SnapshotManifest => said.contains(&*name) || said.contains("the manifest"),
                    _ => said.contains(&*name),
                };
                assert!(named, "{done}: {said}");
            }
        }
        // With the original file it goes on in any case, so nothing else was damaged.
        if broken.nodes.nodes[broken.place].runs() {
            broken.stop().await;
        }
        if then != GoesOn && file.parent().is_some_and(Path::exists) {
            fs::write(&file, whole).unwrap();
        }
        broken
            .start()
            .await
            .unwrap_or_else(|said| panic!("after {done}: {said}"));
        broken.stop().await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_table_that_is_harmed_under_a_running_leader_stops_it_at_the_first_read() {
    // No body stays in memory, and a snapshot moves all of them into tables.
    let extra = format!("[limits]\ncache_bytes = 1048576\n{STABLE_LEADER}snapshot_entries = 100\n");
    let mut nodes = Nodes::running(3, &extra).await.unwrap();
    let cluster = nodes.cluster().unwrap();
    let admin = cluster.admin();
    admin.create_interface("lab", staged(&[])).await.unwrap();
    let producer = cluster.producer().start().unwrap();
    for n in 1..=120u64 {
        let mut message = ordo_tests::clients::message("lab", n);
        message.payload = vec![b'x'; 100_000].into();
        producer.send("lab", message).await.unwrap();
    }
    // One entry may have several messages, and a snapshot is taken after a hundred entries.
    for n in 1..=100 {
        let name = format!("other-{n}");
        admin.create_interface(&name, staged(&[])).await.unwrap();
    }
    let leader = nodes.leader().await;
    eventually("the first bodies to be in tables only", async || {
        (nodes.status(leader).await?.snapshot_index >= 100).then_some(())
    })
    .await;
    let state = nodes.nodes[leader].data.join("state");
    let mut harmed = Vec::new();
    for table in files(&state, |name| name.ends_with(".sst")).unwrap() {
        for at in (0..fs::metadata(&table).unwrap().len()).step_by(4_000) {
            flip(&table, at, 3).unwrap();
        }
        harmed.push(table.file_name().unwrap().to_string_lossy().into_owned());
    }
    assert!(!harmed.is_empty());
    let (_consumer, arrivals) = consume(&cluster, &["lab"]).unwrap();
    until("every message to arrive", || arrivals.count("lab") == 120).await;
    assert!(
        arrivals.of("lab").unwrap().iter().all(|arrival| {
            !arrival.skipped && arrival.payload.iter().all(|byte| *byte == b'x')
        })
    );
    let status = nodes.nodes[leader].ended().await;
    let said = nodes.nodes[leader].said();
    assert_eq!(status.code(), Some(10), "{said}");
    assert!(
        harmed.iter().any(|name| said.contains(name)),
        "{harmed:?}: {said}"
    );
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn a_snapshot_that_is_harmed_on_the_leader_reaches_nobody_and_stops_it() {
    let extra = SMALL_SNAPSHOTS.replace("[raft]\n", STABLE_LEADER);
    let mut nodes = Nodes::running(3, &extra).await.unwrap();
    let cluster = nodes.cluster().unwrap();
    create(&cluster, "lab", &[]).await;
    send_singly(&cluster, 1, 30).await.unwrap();
    let leader = nodes.leader().await;
    let away = nodes.follower().await;
    nodes.nodes[away].kill().unwrap();
    let mut sent = 30u64;
    eventually("a log that begins behind a snapshot", async || {
        send_singly(&cluster, sent + 1, sent + 50).await.unwrap();
        sent += 50;
        // The log is purged 256 entries at a time.
        (nodes.status(leader).await?.snapshot_index > 350).then_some(())
    })
    .await;
    // Until then the node that is away could get the missing entries from the log.
    let data = nodes.nodes[leader].data.clone();
    eventually(
        "a log that is purged, and no snapshot in the making",
        async || (purged(&data) > 100 && !data.join("snapshots/building").exists()).then_some(()),
    )
    .await;
    // Otherwise the scrub could find the damage first, and make the leader give way.
    let third = 3 - leader - away;
    nodes.nodes[third].kill().unwrap();
    // Covers every snapshot: the state's own tables are the same files.
    let mut names = Vec::new();
    let snapshots = nodes.nodes[leader].data.join("snapshots");
    for table in files(&snapshots, |name| name.ends_with(".sst")).unwrap() {
        flip(&table, fs::metadata(&table).unwrap().len() / 2, 1).unwrap();
        names.push(table.file_name().unwrap().to_string_lossy().into_owned());
    }
    nodes.nodes[away].start().unwrap();
    let status = nodes.nodes[leader].ended().await;
    let said = nodes.nodes[leader].said();
    assert_eq!(status.code(), Some(10), "{said}");
    assert!(
        names.iter().any(|name| said.contains(name)),
        "{names:?}: {said}"
    );
    // The other two have everything.
    nodes.start(third).await;
    send_singly(&cluster, sent + 1, sent + 10).await.unwrap();
    nodes.agree().await;
}

/// Reads the index up to which a log is purged: see docs/internals/storage-format.md.
fn purged(data: &Path) -> u64 {
    let meta = fs::read(data.join("log/META")).unwrap();
    u64::from_le_bytes(meta[64..72].try_into().unwrap())
}
