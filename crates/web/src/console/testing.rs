//! Helpers that render console pages in tests.

use super::Page;
use super::page::{Frame, NAVIGATION};

/// A string that would close an HTML attribute and open an element if it were not escaped.
pub(crate) const MARKUP: &str = "\"'><injected a=b>&";

/// Renders a page with the sidebar and top bar, and asserts that every [`MARKUP`] in the page was escaped.
#[track_caller]
pub(crate) fn render(page: Page) -> String {
    let name = format!("{MARKUP}\u{202e}\x1b");
    let frame = Frame {
        name: &name,
        identity: MARKUP,
        roles: vec![MARKUP.to_owned()],
        csrf: "csrf-token",
        may_log_out: true,
        may_view: true,
        may_read: true,
        navigation: NAVIGATION.iter().collect(),
    };
    let html = match page.html(Some(&frame)) {
        Ok(html) => html,
        Err(error) => panic!("{error:#}"),
    };
    assert!(!html.contains("<injected"), "{html}");
    assert!(!html.contains(['\u{202e}', '\x1b']), "{html}");
    assert!(!html.contains("&amp;lt;"), "escaped twice: {html}");
    html
}
