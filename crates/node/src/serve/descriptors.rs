//! Budgets file descriptors. Connections must leave enough for storage, because the node stops if the log cannot open
//! its next file.

use rustix::process::{Resource, getrlimit, setrlimit};

/// File descriptors reserved for the log, the state store (which takes 512), snapshots and connections to other nodes.
const FILES: u64 = 1_024;
/// Client connections get at least the descriptor limit divided by this number, even if the limit is too low for the
/// reserve in `FILES`.
const SHARE_MIN: u64 = 4;
/// Maximum number of descriptor table slots to preallocate. That many take 512 KiB of kernel memory.
const RESERVED_MAX: u16 = u16::MAX;

/// Returns the number of client connections that the process can afford, at most `wanted`. First raises the soft limit
/// on file descriptors as far as needed and allowed, and logs a warning if that is not enough. `others` is the number
/// of connections on the other ports.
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
    let fits = connections_within(limit.current, u64::from(others));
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

/// Grows the process's descriptor table to `count` slots in advance. Linux doubles the table whenever it is full, which
/// blocks the accepting thread for about ten milliseconds (`synchronize_rcu` in `expand_fdtable`). That would happen
/// repeatedly while all clients reconnect to a new leader.
fn reserve(count: u64) {
    let last = u16::try_from(count.saturating_sub(1)).unwrap_or(RESERVED_MAX);
    // The duplicate descriptor is closed immediately, but the table never shrinks.
    if let Err(error) = rustix::io::fcntl_dupfd_cloexec(std::io::stderr(), last.into()) {
        tracing::debug!(%error, "the table of file descriptors could not be preallocated");
    }
}

/// Returns the number of client connections that fit within the descriptor `limit` (`None` for unlimited), besides
/// `others` connections on the other ports.
fn connections_within(limit: Option<u64>, others: u64) -> u64 {
    let Some(limit) = limit else { return u64::MAX };
    limit
        .saturating_sub(others + FILES)
        .max(limit / SHARE_MIN)
        .max(1)
}

#[cfg(test)]
mod tests {

    use super::{connections, connections_within};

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
        assert_eq!(connections_within(None, 320), u64::MAX);
        assert_eq!(connections_within(Some(11_344), 320), 10_000);
        assert_eq!(connections_within(Some(1_344), 320), 336);
        assert_eq!(connections_within(Some(256), 320), 64);
        assert_eq!(connections_within(Some(0), 320), 1);
    }
}
