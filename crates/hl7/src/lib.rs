//! HL7 v2 messages, read in place and without I/O.
//!
//! Ordo carries a message exactly as it was received, so nothing here re-encodes one. [`msh`] reads a message's header,
//! taking the [`charset`] into account, and derives the message id. [`message`] is a read-only view of segments and
//! fields, [`batch`] finds the messages of a batch or file, and [`ack`] builds and reads acknowledgements.
//!
//! No error or `Debug` output of this crate holds message content, which is patient data. Locations are given by
//! segment and field number or by byte offset.

pub mod ack;
pub mod batch;
pub mod charset;
pub mod message;
pub mod msh;
pub mod time;
