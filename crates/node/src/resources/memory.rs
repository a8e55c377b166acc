//! Selects the node's allocator, and measures the node's memory usage.

#[cfg(feature = "jemalloc")]
mod jemalloc;

#[cfg(feature = "jemalloc")]
pub(crate) use jemalloc::give_back;

use std::io;
use std::time::Duration;
use tokio::time::Instant;

/// Minimum interval between two purges, which return freed memory to the operating system. A purge takes the allocator
/// a while.
const GIVE_BACK_EVERY: Duration = Duration::from_secs(20);

/// Measures the process's resident memory.
#[derive(Default)]
pub(crate) struct MemoryMeter {
    given_back: Option<Instant>,
}

impl MemoryMeter {
    /// Returns the resident memory, in bytes. If that exceeds `enough`, the allocator first returns freed memory to the
    /// operating system, so that such memory does not count.
    ///
    /// # Errors
    /// Fails if the operating system does not report the resident memory.
    pub(crate) async fn bytes(&mut self, enough: u64) -> io::Result<u64> {
        let bytes = resident_bytes()?;
        let lately = |at: Instant| at.elapsed() < GIVE_BACK_EVERY;
        if bytes <= enough || self.given_back.is_some_and(lately) {
            return Ok(bytes);
        }
        self.given_back = Some(Instant::now());
        // This fails only if the purge panics, and the measurement below then shows that nothing was freed.
        let _ = tokio::task::spawn_blocking(give_back).await;
        resident_bytes()
    }
}

fn resident_bytes() -> io::Result<u64> {
    let text = std::fs::read_to_string("/proc/self/statm")?;
    let pages = text
        .split(' ')
        .nth(1)
        .and_then(|pages| pages.parse::<u64>().ok());
    let pages = pages.ok_or_else(|| {
        io::Error::new(
            io::ErrorKind::InvalidData,
            "/proc/self/statm has another form",
        )
    })?;
    Ok(pages * rustix::param::page_size() as u64)
}

/// Does nothing: the system allocator decides by itself when to return freed memory.
#[cfg(not(feature = "jemalloc"))]
pub(crate) const fn give_back() {}

#[cfg(test)]
#[cfg(feature = "jemalloc")]
mod tests {
    use super::*;

    /// Runs `memory_is_given_back` in a separate process, because concurrent tests would distort the memory
    /// measurement.
    #[test]
    fn what_was_freed_is_given_back_before_it_counts() {
        let test = "resources::memory::tests::memory_is_given_back";
        let alone = std::process::Command::new(std::env::current_exe().unwrap())
            .args(["--exact", test, "--ignored"])
            .output()
            .unwrap();
        let said = String::from_utf8_lossy(&alone.stdout);
        assert!(said.contains("1 passed"), "{said}");
    }

    #[tokio::test]
    #[ignore = "measures the whole process; the test above runs it"]
    async fn memory_is_given_back() {
        let before = resident_bytes().unwrap();
        let mut held: Vec<Vec<u8>> = (0..4_000).map(|_| vec![1; 20_000]).collect();
        let full = resident_bytes().unwrap();
        assert!(full > before + 60_000_000, "{before} to {full}");
        // Keep every 50th allocation, so that the end of the heap stays in use and cannot simply be trimmed.
        let mut n = 0;
        held.retain(|_| {
            n += 1;
            n % 50 == 0
        });
        let used = MemoryMeter::default().bytes(0).await.unwrap();
        assert!(used < full - 40_000_000, "{full} to {used}");
        assert_eq!(held.len(), 80);
    }
}
