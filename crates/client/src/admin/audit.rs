//! Calls that read and verify the audit trail.

use super::Admin;
use super::call::AdminCallKind;
use crate::error::{CallError, Refusal};
use ordo_wire::convert::{AuditHash, audit_hash};
use ordo_wire::v1::{ListAuditRowsRequest, ListAuditRowsResponse, Reason};

/// The result of verifying the audit trail's hash chain.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct AuditCheck {
    /// Number of rows that were checked.
    pub rows: u64,
    /// The number of the first row that is missing or was altered; `None` if the chain is intact.
    pub broken: Option<u64>,
}

impl Admin {
    /// Returns one page of the audit trail, oldest first.
    ///
    /// # Errors
    /// See [`CallError`].
    pub async fn audit_rows(
        &self,
        request: ListAuditRowsRequest,
    ) -> Result<ListAuditRowsResponse, CallError> {
        self.call(AdminCallKind::Read, request).await
    }

    /// Verifies the hash chain of all retained audit rows, starting from the hash of the last row that is no longer
    /// retained.
    ///
    /// # Errors
    /// See [`CallError`]. [`Reason::PermissionDenied`] if the caller may not see every row in full.
    pub async fn verify_audit_rows(&self) -> Result<AuditCheck, CallError> {
        let mut check = AuditCheck::default();
        let mut before: Option<(u64, AuditHash)> = None;
        loop {
            let request = ListAuditRowsRequest {
                after_number: before.map_or(0, |(number, _)| number),
                ..ListAuditRowsRequest::default()
            };
            let page = self.audit_rows(request).await?;
            if page.filtered {
                let text = "verifying the audit trail needs the role `reader` on all interfaces; \
                            this caller sees only a part of it";
                let refusal = Refusal::of_item(Reason::PermissionDenied.into(), text.to_owned(), 0);
                return Err(CallError::Refused(Box::new(refusal)));
            }
            let hash = |bytes: &[u8]| AuditHash::try_from(bytes).unwrap_or_default();
            let (mut number, mut last) =
                before.unwrap_or((page.anchor_number, hash(&page.anchor_hash)));
            for row in page.rows {
                number += 1;
                check.rows += 1;
                let given = hash(&row.hash);
                if row.number != number || audit_hash(row, &last) != given {
                    check.broken = Some(number);
                    return Ok(check);
                }
                last = given;
            }
            before = Some((number, last));
            if !page.more {
                let is_last = (number, last) == (page.last_number, hash(&page.last_hash));
                check.broken = (!is_last).then_some(number + 1);
                return Ok(check);
            }
        }
    }
}
