//! Process groups that do not outlive this process.
//!
//! A process that gets SIGKILL cannot clean up, and a parent-death signal reaches only the direct child. So a guard
//! process learns of every group through a pipe, and kills those that are left when the pipe closes.

use std::io::{self, Write};
use std::os::unix::process::CommandExt;
use std::process::{Child, Command, Stdio};
use std::sync::Arc;

use parking_lot::Mutex;
use rustix::process::{Pid, Signal, kill_process_group, test_kill_process_group};

/// The guard process's shell script, which reads lines `+ GROUP` (register) and `- GROUP` (unregister), and kills all
/// registered process groups when standard input closes.
const GUARD: &str = r#"trap '' HUP INT QUIT TERM
groups=' '
while read -r change group; do
  case $change$groups in
    +*) groups="$groups$group " ;;
    *" $group "*) groups="${groups%% $group *} ${groups#* $group }" ;;
  esac
done
for group in $groups; do kill -s KILL -- "-$group"; done"#;

/// A helper process that kills the registered process groups when this process exits. The helper is started on first
/// use, and restarted if it has died.
#[derive(Debug, Default)]
pub struct Guard(Mutex<Option<Child>>);

impl Guard {
    fn send_change(&self, change: char, group: Pid) -> io::Result<()> {
        let line = format!("{change} {}\n", group.as_raw_nonzero());
        let mut slot = self.0.lock();
        if !slot
            .as_mut()
            .is_some_and(|guard| matches!(guard.try_wait(), Ok(None)))
        {
            *slot = Some(start_guard()?);
        }
        let input = slot.as_mut().and_then(|guard| guard.stdin.as_mut());
        input
            .expect("started with a pipe")
            .write_all(line.as_bytes())
    }
}

fn start_guard() -> io::Result<Child> {
    Command::new("sh")
        .args(["-c", GUARD, "ordo-exec-guard"])
        .stdin(Stdio::piped())
        .stdout(Stdio::null())
        .stderr(Stdio::null())
        // Run the guard in a separate process group, so that a signal to this process's group does not kill the guard
        // too.
        .process_group(0)
        .spawn()
}

/// The process group of a program and its descendants. Dropping this value kills the group.
pub struct GuardedProcessGroup {
    id: Pid,
    guard: Arc<Guard>,
    /// True once the group was found empty. The group must not be signaled after that, because its id may have been
    /// reused.
    has_ended: bool,
}

impl GuardedProcessGroup {
    /// Takes ownership of the process group led by process `leader`, and registers it with the guard.
    pub fn of(leader: u32, guard: &Arc<Guard>) -> io::Result<Self> {
        let id = i32::try_from(leader).ok().and_then(Pid::from_raw);
        let group = Self {
            id: id.ok_or(io::ErrorKind::InvalidInput)?,
            guard: Arc::clone(guard),
            has_ended: false,
        };
        guard.send_change('+', group.id)?;
        Ok(group)
    }

    /// Returns true once the group has no processes left.
    pub fn has_ended(&mut self) -> bool {
        self.has_ended = self.has_ended || test_kill_process_group(self.id).is_err();
        self.has_ended
    }
}

impl Drop for GuardedProcessGroup {
    fn drop(&mut self) {
        if !self.has_ended {
            // The error is ignored: it means that the group has no processes left.
            let _ = kill_process_group(self.id, Signal::KILL);
        }
        // The error is ignored: it means that no guard is running, so there is nothing to unregister.
        let _ = self.guard.send_change('-', self.id);
    }
}
