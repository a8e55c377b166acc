//! Determines how much memory this process may use: the machine's total, or a lower cgroup limit.

use procfs::process::{MountInfo, Process};
use procfs::{Current, Meminfo, ProcessCGroup};
use std::path::Path;

/// Returns the minimum of the machine's memory and the process's cgroup limits, in bytes; `None` if the system reports
/// neither.
pub(super) fn bytes() -> Option<u64> {
    let machine = Meminfo::current().ok().map(|memory| memory.mem_total);
    let group = || {
        let process = Process::myself().ok()?;
        group_limit(&process.cgroups().ok()?.0, &process.mountinfo().ok()?.0)
    };
    machine.into_iter().chain(group()).min()
}

/// Returns the smallest memory limit among the process's cgroups (v1 or v2) and those of their ancestors that are
/// mounted.
fn group_limit(groups: &[ProcessCGroup], mounts: &[MountInfo]) -> Option<u64> {
    let mut limits = Vec::new();
    for (group, mount) in groups
        .iter()
        .flat_map(|group| mounts.iter().map(move |mount| (group, mount)))
    {
        let has_memory = group.controllers.iter().any(|name| name == "memory")
            && mount.super_options.contains_key("memory");
        let files: &[&str] = match mount.fs_type.as_str() {
            "cgroup2" if group.hierarchy == 0 => &["memory.max", "memory.high"],
            "cgroup" if has_memory => &["memory.limit_in_bytes"],
            _ => continue,
        };
        // In a container, only the process's own cgroup may be visible, directly at the mount point.
        let below = Path::new(&group.pathname).strip_prefix(&mount.root);
        for directory in below.unwrap_or(Path::new("")).ancestors() {
            let read = |file| std::fs::read_to_string(mount.mount_point.join(directory).join(file));
            // The value "max", which means unlimited, does not parse as a number and is skipped.
            let limit = |file| read(file).ok()?.trim().parse::<u64>().ok();
            limits.extend(files.iter().filter_map(limit));
        }
    }
    limits.into_iter().min()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The limit of a process in a group, where `root` is mounted as `kind` and has these files.
    fn limit(group: &str, (root, kind): (&str, &str), files: &[(&str, &str)]) -> Option<u64> {
        let mounted = tempfile::tempdir().unwrap();
        for (name, text) in files {
            let path = mounted.path().join(name);
            std::fs::create_dir_all(path.parent().unwrap()).unwrap();
            std::fs::write(path, format!("{text}\n")).unwrap();
        }
        let line = format!("30 25 0:26 {root} {} rw - {kind}", mounted.path().display());
        let groups: procfs::ProcessCGroups =
            procfs::FromBufRead::from_buf_read(group.as_bytes()).unwrap();
        group_limit(&groups.0, &[MountInfo::from_line(&line).unwrap()])
    }

    #[test]
    fn the_smallest_limit_of_a_group_and_its_ancestors_counts() {
        let v1 = "cgroup cgroup rw,memory";
        let v2 = "cgroup2 cgroup2 rw";
        let files = [
            ("a/memory.max", "700"),
            ("a/b/memory.max", "max"),
            ("c/memory.max", "1"),
        ];
        assert_eq!(limit("0::/a/b", ("/", v2), &files), Some(700));
        assert_eq!(limit("0::/", ("/", v2), &files), None);
        assert_eq!(limit("0::/", ("/", v2), &[("memory.high", "5")]), Some(5));
        let files = [
            ("memory.limit_in_bytes", "900"),
            ("a/memory.limit_in_bytes", "800"),
        ];
        assert_eq!(limit("4:memory:/a", ("/", v1), &files), Some(800));
        assert_eq!(limit("4:memory:/pod/x", ("/pod/x", v1), &files), Some(900));
        assert_eq!(limit("3:cpu:/a", ("/", v1), &files), None);
    }
}
