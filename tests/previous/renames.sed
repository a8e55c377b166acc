# Internal Rust names that the previous release's tests use, and that have changed since.
s/\bordo_model\b/ordo_operations/g
