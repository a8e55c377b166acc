//! File descriptors: connections must leave some for the disk, since a log that can't open its next file ends the node.

use rustix::process::{Resource, getrlimit, setrlimit};

/// File descriptors reserved for the log, the store (512), snapshots and the connections to other nodes.
const FILES: u64 = 1_024;
/// Below a limit at which files alone may need all descriptors, connections get this fraction of them.
const SHARE_MIN: u64 = 4;
/// Most descriptors for which space is reserved in advance: they take 512 KiB of the kernel's memory.
const RESERVED_MAX: u16 = u16::MAX;

/// Number of client connections that the process can have, `wanted` at most. Raises the process's limit of descriptors
/// as far as it can, and logs a warning when that is not enough. `others` are connections on the other ports.
pub(super) fn connections(wanted: u32, others: u32) -> u32 {
    let needed = u64::from(wanted) + u64::from(others) + FILES;
    let mut limit = getrlimit(Resource::Nofile);
    if limit.current.is_some_and(|current| current < needed) {
        let raised = limit.maximum.map_or(needed, |maximum| maximum.min(needed));
        let to = rustix::process::Rlimit {
            current: Some(raised),
            ..limit
        };
        match setrlimit(Resource::Nofile, to) {
            Ok(()) => limit.current = Some(raised),
            Err(error) => tracing::warn!(%error, "the limit of file descriptors can't be raised"),
        }
    }
    reserve(limit.current.map_or(needed, |limit| limit.min(needed)));
    let fits = fits(limit.current, u64::from(others));
    if fits >= u64::from(wanted) {
        return wanted;
    }
    tracing::warn!(
        limit = limit.current,
        wanted,
        connections = fits,
        "limits.connections is lowered to fit the limit of file descriptors (ulimit -n)"
    );
    u32::try_from(fits).unwrap_or(wanted)
}

/// Has the process's table of descriptors grow to `count` now. Linux doubles it whenever it is full, and the thread
/// that accepts a connection then waits for some ten milliseconds (`synchronize_rcu` in `expand_fdtable`): again and
/// again while all clients come to a new leader.
fn reserve(count: u64) {
    let last = u16::try_from(count.saturating_sub(1)).unwrap_or(RESERVED_MAX);
    // The copy is closed at once; the table never shrinks.
    if let Err(error) = rustix::io::fcntl_dupfd_cloexec(std::io::stderr(), last.into()) {
        tracing::debug!(%error, "the table of file descriptors could not be preallocated");
    }
}

/// Number of client connections that fit within a limit of descriptors.
fn fits(limit: Option<u64>, others: u64) -> u64 {
    let Some(limit) = limit else { return u64::MAX };
    limit
        .saturating_sub(others + FILES)
        .max(limit / SHARE_MIN)
        .max(1)
}

#[cfg(test)]
mod tests {

    use super::{connections, fits};

    #[test]
    fn the_table_of_descriptors_has_space_before_clients_come() {
        let allowed = u64::from(connections(10_000, 0));
        let status = std::fs::read_to_string("/proc/self/status").unwrap();
        let size = status.lines().find_map(|line| line.strip_prefix("FDSize:"));
        let size: u64 = size.unwrap().trim().parse().unwrap();
        assert!(size > allowed, "{size} for {allowed}");
    }

    #[test]
    fn files_keep_their_descriptors_and_clients_a_few() {
        assert_eq!(fits(None, 320), u64::MAX);
        assert_eq!(fits(Some(11_344), 320), 10_000);
        assert_eq!(fits(Some(1_344), 320), 336);
        assert_eq!(fits(Some(256), 320), 64);
        assert_eq!(fits(Some(0), 320), 1);
    }
}
