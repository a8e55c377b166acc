//! The node's memory: its allocator, and how much it uses.

#[cfg(feature = "jemalloc")]
mod jemalloc;

#[cfg(feature = "jemalloc")]
pub(crate) use jemalloc::give_back;

use std::io;
use std::time::Duration;
use tokio::time::Instant;

/// Shortest interval between two releases of freed memory to the system: finding it takes the allocator a while.
const GIVE_BACK_EVERY: Duration = Duration::from_secs(20);

/// The process's memory.
#[derive(Default)]
pub(crate) struct Memory {
    given_back: Option<Instant>,
}

impl Memory {
    /// The resident memory, in bytes. Above `enough`, memory that only the allocator still keeps is first released to
    /// the system, so that it does not count.
    ///
    /// # Errors
    /// When the system does not report it.
    pub(crate) async fn bytes(&mut self, enough: u64) -> io::Result<u64> {
        let bytes = resident_bytes()?;
        let lately = |at: Instant| at.elapsed() < GIVE_BACK_EVERY;
        if bytes <= enough || self.given_back.is_some_and(lately) {
            return Ok(bytes);
        }
        self.given_back = Some(Instant::now());
        // Fails only if it panics, and then the next measurement shows it.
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

/// The system's allocator decides by itself when it gives freed memory back.
#[cfg(not(feature = "jemalloc"))]
pub(crate) const fn give_back() {}

#[cfg(test)]
#[cfg(feature = "jemalloc")]
mod tests {
    use super::*;

    /// Runs in a process of its own: tests beside it need memory of their own.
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
        // What is left keeps the end of the heap in use.
        let mut n = 0;
        held.retain(|_| {
            n += 1;
            n % 50 == 0
        });
        let used = Memory::default().bytes(0).await.unwrap();
        assert!(used < full - 40_000_000, "{full} to {used}");
        assert_eq!(held.len(), 80);
    }
}
