//! Ordo's HTTP API and web console.
