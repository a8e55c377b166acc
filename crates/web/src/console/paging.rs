//! Pagination for lists that are paged by offset.

use serde::Serialize;

use super::number;

/// Number of rows on one page of a list.
pub(super) const PAGE_ROWS: u32 = 50;

#[derive(Serialize)]
pub(super) struct Paging {
    pub(super) summary: String,
    /// The offset of the previous page; `None` on the first page.
    pub(super) previous: Option<u64>,
    /// The offset of the next page; `None` on the last page.
    pub(super) next: Option<u64>,
}

impl Paging {
    /// Computes the pagination for the page that shows the rows `offset..end` out of `total`.
    pub(super) fn new(offset: u64, end: u64, total: u64) -> Self {
        let summary = if offset < end {
            format!(
                "{}–{} of {}",
                number(offset + 1),
                number(end),
                number(total)
            )
        } else {
            format!("{} in all", number(total))
        };
        Self {
            summary,
            previous: (offset > 0).then(|| offset.min(total).saturating_sub(PAGE_ROWS.into())),
            next: (offset < end && end < total).then_some(end),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_page_past_the_end_leads_back_to_the_last_rows() {
        let first = Paging::new(0, 50, 25_000);
        assert_eq!(first.summary, "1–50 of 25,000");
        assert_eq!((first.previous, first.next), (None, Some(50)));
        let past = Paging::new(u64::MAX, u64::MAX, 70);
        assert_eq!((past.previous, past.next), (Some(20), None));
    }
}
