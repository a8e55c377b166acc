//! Crash points: places in a node where a crash exposes bugs that a crash at a random time almost never hits.

/// A place in a node's code at which a trap can crash the node.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum NodeCrashPoint {
    /// Entries are queued for the log, but not written yet.
    Appended,
    /// A log segment was written, but not synced yet.
    Written,
    /// A log segment was synced, but the sync was not reported yet.
    Synced,
    /// A vote or purge point was written, but not synced yet.
    MetaWritten,
    /// A vote or purge point was synced, but the sync was not reported yet.
    MetaSynced,
    /// A file was created, renamed or removed, but the directory was not synced yet.
    FolderChanged,
    /// A vote is durable, and Raft is about to respond to the vote request.
    VoteSaved,
    /// The log is being truncated to make room for another leader's entries.
    Truncating,
    /// A snapshot exists, and the log is about to be purged.
    Purging,
    /// A batch was applied, but its proposals were not answered yet.
    Applied,
    /// A snapshot replaced the state.
    Installed,
    /// A membership entry is queued for the log.
    MembershipAppended,
    /// The leader loops have just run, and may have sent assignments or deliveries.
    LoopsRan,
    /// A proposal was handed to consensus.
    Submitted,
}

impl NodeCrashPoint {
    /// All crash points.
    pub const ALL: [Self; 14] = [
        Self::Appended,
        Self::Written,
        Self::Synced,
        Self::MetaWritten,
        Self::MetaSynced,
        Self::FolderChanged,
        Self::VoteSaved,
        Self::Truncating,
        Self::Purging,
        Self::Applied,
        Self::Installed,
        Self::MembershipAppended,
        Self::LoopsRan,
        Self::Submitted,
    ];

    /// Returns the name of the counter for crashes at this point.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Appended => "crash at appended",
            Self::Written => "crash at written",
            Self::Synced => "crash at synced",
            Self::MetaWritten => "crash at meta-written",
            Self::MetaSynced => "crash at meta-synced",
            Self::FolderChanged => "crash at folder-changed",
            Self::VoteSaved => "crash at vote-saved",
            Self::Truncating => "crash at truncating",
            Self::Purging => "crash at purging",
            Self::Applied => "crash at applied",
            Self::Installed => "crash at installed",
            Self::MembershipAppended => "crash at membership-appended",
            Self::LoopsRan => "crash at loops-ran",
            Self::Submitted => "crash at submitted",
        }
    }
}

/// Kind of crash.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum NodeCrashKind {
    /// The process is killed. Unsynced writes survive in the page cache.
    Killed,
    /// The machine loses power: any part of the unsynced writes may be gone.
    PowerLost,
}

/// A pending crash, which happens when the node reaches a given crash point.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Trap {
    /// The crash point at which the trap triggers.
    pub point: NodeCrashPoint,
    /// The number of times that the node passes the point unharmed before the trap triggers.
    pub passes: u32,
    /// Kind of crash.
    pub down: NodeCrashKind,
    /// Time until the node starts again, in milliseconds.
    pub down_ms: u64,
}
