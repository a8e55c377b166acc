//! The name of what a prefix subscription owns.

use std::borrow::Borrow;

/// One destination of all interfaces whose names begin with a prefix.
///
/// Its text is the destination, a space and the prefix, as in `lab in/`. No name has a space, so the keys that cover an
/// interface are the beginnings of the key that has its whole name.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct PrefixKey(pub String);

impl PrefixKey {
    /// Joins a valid name of a destination and a prefix, which may be empty.
    #[must_use]
    pub fn new(destination: &str, prefix: &str) -> Self {
        Self([destination, prefix].join(" "))
    }

    /// The destination and the prefix.
    #[must_use]
    pub fn parts(&self) -> (&str, &str) {
        self.0.split_once(' ').unwrap_or_default()
    }

    /// The texts of all keys that cover this one, from its own to that with the empty prefix.
    pub fn covering(&self) -> impl Iterator<Item = &str> {
        let shortest = self.parts().0.len() + 1;
        (shortest..=self.0.len())
            .rev()
            .filter_map(|length| self.0.get(..length))
    }
}

impl Borrow<str> for PrefixKey {
    fn borrow(&self) -> &str {
        &self.0
    }
}
