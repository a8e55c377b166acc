//! Which interfaces an audit row concerns.
//!
//! A list or a search across interfaces leaves one row without an interface, whose detail begins with its scope.

use crate::request::quoted;

/// The action of a row about the contents of one message or order.
pub const READ: &str = "read";
/// The action of a row about a list with contents.
pub const LIST: &str = "list";
/// The action of a row about such a list that was fetched for a file.
pub const EXPORT: &str = "export";
/// The action of a search's row. Its detail may quote keys and header values.
pub const SEARCH: &str = "search";
/// The actions of the rows about the streams of workers and consumers, which name no interface.
pub const SESSIONS: [&str; 2] = ["work-session", "consume-session"];

/// The detail of a row about the interfaces with a prefix.
#[must_use]
pub fn with_scope(prefix: &str, detail: &str) -> String {
    match prefix {
        "" => format!("all interfaces: {detail}"),
        prefix => format!("prefix {}: {detail}", quoted(prefix)),
    }
}

/// For a list, an export or a search across interfaces, a prefix that all of them have.
#[must_use]
pub fn scope_of<'a>(interface: &str, action: &str, detail: &'a str) -> Option<&'a str> {
    let is_across = interface.is_empty() && [LIST, EXPORT, SEARCH].contains(&action);
    // A prefix that ends before an escaped character is only wider.
    let prefix = detail.strip_prefix("prefix \"");
    let prefix = prefix.and_then(|rest| rest.split(['"', '\\']).next());
    is_across.then(|| prefix.unwrap_or_default())
}

/// Returns true if a row is, or may be, about an interface whose name starts with `prefix`.
#[must_use]
pub fn concerns(interface: &str, action: &str, detail: &str, prefix: &str) -> bool {
    match scope_of(interface, action, detail) {
        Some(scope) => prefix.starts_with(scope) || scope.starts_with(prefix),
        None => interface.starts_with(prefix),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_row_across_interfaces_concerns_all_that_it_may_have_shown() {
        let is_of_ward_3 = |action, scope| concerns("", action, &with_scope(scope, "x"), "ward/3");
        assert!(["", "ward/", "ward/3", "ward/31"].map(|it| is_of_ward_3(LIST, it)) == [true; 4]);
        assert!(!is_of_ward_3(EXPORT, "ward/4") && !is_of_ward_3("init", ""));
        assert!(concerns("", LIST, "held keys: 2 in 2 interfaces", "ward/3"));
        assert!(!concerns("lab", READ, "", "ward/3"));
    }
}
