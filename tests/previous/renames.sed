# Internal Rust names that the previous release's tests use, and that have changed since.
s/\bordo_model\b/ordo_operations/g
s/\.goes_on(/.wait_for_deliveries(/
s/SendConfig, Unknown,/SendConfig, OnUnknownInterface as Unknown,/
/^use ordo_hl7::ack::/s/\bOutcome\b/AckOutcome as &/
/^use ordo_operations::browse::/s/\bFilter\b/MessageListFilter as &/
/^use ordo_operations::resend::/s/\bRepair\b/RepairOptions as &/
/^use ordo_oracle::disaster::/s/\bFindings\b/DrillFindings as &/
/^use ordo_oracle::repairs::/s/\bJournal\b/RepairJournal as &/
/^use ordo_tls::issue::/s/\bSubject\b/CertificateSubject as &/
