//! The simulated disk for the Raft log: in memory, with crash points and injected faults.

use crate::bugs::{self, Bug};
use crate::points::NodeCrashPoint;
use crate::sim_host::{DiskFault, SimHost};
use ordo_storage::{Disk, DiskFile};
use ordo_test_support::MemDisk;
use std::io;
use std::sync::Arc;

/// The log's disk as one boot of a node sees it. Operations fail once that boot has crashed.
pub struct SimDisk {
    host: Arc<SimHost>,
    boot: u64,
    disk: MemDisk,
}

impl SimDisk {
    /// Wraps the `disk` of `host` for the node's boot number `boot`.
    #[must_use]
    pub fn new(host: Arc<SimHost>, boot: u64, disk: MemDisk) -> Self {
        Self { host, boot, disk }
    }

    fn file(&self, name: &str, file: Arc<dyn DiskFile>) -> Arc<dyn DiskFile> {
        Arc::new(SimFile {
            host: Arc::clone(&self.host),
            boot: self.boot,
            // Votes and purge points live in META; all other files are segments.
            is_meta: name.starts_with("META"),
            file,
        })
    }

    fn alive(&self) -> io::Result<()> {
        alive(&self.host, self.boot)
    }

    fn changed(&self) -> io::Result<()> {
        if self.host.reach_crash_point(NodeCrashPoint::FolderChanged) {
            Err(gone())
        } else {
            Ok(())
        }
    }
}

fn gone() -> io::Error {
    io::Error::other("the machine is gone")
}

fn alive(host: &SimHost, boot: u64) -> io::Result<()> {
    if host.is_dead(boot) {
        Err(gone())
    } else {
        Ok(())
    }
}

fn check_space(host: &SimHost) -> io::Result<()> {
    match host.disk_fault() {
        Some(DiskFault::Full) => {
            host.note_disk_failure();
            host.notes.count("writes to a full disk");
            Err(io::Error::from(io::ErrorKind::StorageFull))
        }
        _ => Ok(()),
    }
}

fn syncs(host: &SimHost) -> io::Result<()> {
    match host.disk_fault() {
        Some(DiskFault::SyncFails) => {
            host.note_disk_failure();
            host.notes.count("failed syncs");
            Err(io::Error::other("input/output error"))
        }
        _ => Ok(()),
    }
}

impl Disk for SimDisk {
    fn create(&self, name: &str) -> io::Result<Arc<dyn DiskFile>> {
        self.alive()?;
        check_space(&self.host)?;
        let file = self.disk.create(name)?;
        self.changed()?;
        Ok(self.file(name, file))
    }

    fn open(&self, name: &str) -> io::Result<Arc<dyn DiskFile>> {
        self.alive()?;
        Ok(self.file(name, self.disk.open(name)?))
    }

    fn list(&self) -> io::Result<Vec<String>> {
        self.alive()?;
        self.disk.list()
    }

    fn rename(&self, from: &str, to: &str) -> io::Result<()> {
        self.alive()?;
        self.disk.rename(from, to)?;
        self.changed()
    }

    fn remove(&self, name: &str) -> io::Result<()> {
        self.alive()?;
        self.disk.remove(name)?;
        self.changed()
    }

    fn sync_directory(&self) -> io::Result<()> {
        self.alive()?;
        syncs(&self.host)?;
        if bugs::has(Bug::DirectoryNeverSynced) {
            Ok(())
        } else {
            self.disk.sync_directory()
        }
    }
}

struct SimFile {
    host: Arc<SimHost>,
    boot: u64,
    is_meta: bool,
    file: Arc<dyn DiskFile>,
}

impl SimFile {
    fn pass(&self, segment: NodeCrashPoint, meta: NodeCrashPoint) -> io::Result<()> {
        if self
            .host
            .reach_crash_point(if self.is_meta { meta } else { segment })
        {
            Err(gone())
        } else {
            Ok(())
        }
    }
}

impl DiskFile for SimFile {
    fn read_at(&self, buffer: &mut [u8], offset: u64) -> io::Result<()> {
        alive(&self.host, self.boot)?;
        self.file.read_at(buffer, offset)
    }

    fn write_at(&self, data: &[u8], offset: u64) -> io::Result<()> {
        alive(&self.host, self.boot)?;
        check_space(&self.host)?;
        self.file.write_at(data, offset)
    }

    fn len(&self) -> io::Result<u64> {
        self.file.len()
    }

    fn set_len(&self, length: u64) -> io::Result<()> {
        alive(&self.host, self.boot)?;
        check_space(&self.host)?;
        self.file.set_len(length)
    }

    fn sync_data(&self) -> io::Result<()> {
        alive(&self.host, self.boot)?;
        self.pass(NodeCrashPoint::Written, NodeCrashPoint::MetaWritten)?;
        syncs(&self.host)?;
        let lies = if self.is_meta {
            bugs::has(Bug::VoteNeverSynced)
        } else {
            bugs::has(Bug::LogNeverSynced)
        };
        if !lies {
            self.file.sync_data()?;
        }
        self.pass(NodeCrashPoint::Synced, NodeCrashPoint::MetaSynced)
    }
}
