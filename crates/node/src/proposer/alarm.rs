//! A timer with sub-millisecond precision.

use ordo_storage::WorkDriver;
#[cfg(target_os = "linux")]
use rustix::time::{
    Itimerspec, TimerfdClockId, TimerfdFlags, TimerfdTimerFlags, Timespec, timerfd_create,
    timerfd_settime,
};
use std::io;
use std::time::Duration;
use tokio::io::AsyncReadExt;
use tokio::net::unix::pipe;
use tokio::time::{Instant, sleep_until};

/// A precise one-shot timer. Tokio's timers fire up to a millisecond late, which adds up because a message's path can
/// include five log entries.
pub(super) struct Alarm {
    /// A Linux `timerfd`, which Tokio can read like a pipe. If `None`, Tokio's own timer is used.
    timer: Option<pipe::Receiver>,
    set_to: Option<Instant>,
}

impl Alarm {
    /// Creates the timer. With `WorkDriver::Tasks`, as in simulations, the runtime's clock is used instead of a `timerfd`.
    pub fn new(driver: WorkDriver) -> Self {
        let timer = match driver {
            // Failure is harmless: the fallback to Tokio's timer only fires a little later.
            WorkDriver::Threads => timer().ok(),
            WorkDriver::Tasks => None,
        };
        Self {
            timer,
            set_to: None,
        }
    }

    /// Waits until `at`.
    pub async fn wait(&mut self, at: Instant) {
        if let Some(timer) = &mut self.timer {
            let is_set = self.set_to == Some(at) || set(timer, at - Instant::now()).is_ok();
            self.set_to = is_set.then_some(at);
            if is_set && timer.read(&mut [0; 16]).await.is_ok() {
                self.set_to = None;
                return;
            }
        }
        sleep_until(at).await;
    }
}

#[cfg(target_os = "linux")]
fn timer() -> io::Result<pipe::Receiver> {
    let flags = TimerfdFlags::NONBLOCK | TimerfdFlags::CLOEXEC;
    pipe::Receiver::from_owned_fd_unchecked(timerfd_create(TimerfdClockId::Monotonic, flags)?)
}

#[cfg(target_os = "linux")]
fn set(timer: &pipe::Receiver, left: Duration) -> io::Result<()> {
    // A duration of 0 would disarm the timer.
    let left = left.max(Duration::from_nanos(1));
    let time = Itimerspec {
        it_interval: Timespec::default(),
        it_value: left.try_into().map_err(io::Error::other)?,
    };
    timerfd_settime(timer, TimerfdTimerFlags::empty(), &time)?;
    Ok(())
}

#[cfg(not(target_os = "linux"))]
fn timer() -> io::Result<pipe::Receiver> {
    Err(io::ErrorKind::Unsupported.into())
}

#[cfg(not(target_os = "linux"))]
fn set(_timer: &pipe::Receiver, _left: Duration) -> io::Result<()> {
    Err(io::ErrorKind::Unsupported.into())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn it_wakes_when_it_was_set_to_last() {
        let mut alarm = Alarm::new(WorkDriver::Threads);
        assert_eq!(alarm.timer.is_some(), cfg!(target_os = "linux"));
        let begin = Instant::now();
        let far = begin + Duration::from_secs(3_600);
        // It is set by the first poll, and this one is the last.
        tokio::select! {
            biased;
            () = alarm.wait(far) => panic!("it woke at once"),
            () = std::future::ready(()) => {}
        }
        for micros in [300, 300, 700] {
            let at = begin + Duration::from_micros(micros);
            alarm.wait(at).await;
            assert!(Instant::now() >= at);
        }
    }
}
