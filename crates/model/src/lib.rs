//! The JSON model that Ordo's command line, HTTP API and console share.
