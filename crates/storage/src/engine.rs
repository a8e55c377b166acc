//! The traits for running a state store on an ordered key-value map other than RocksDB, and the encoding of the map's
//! rows.
//!
//! See [`StateStore::open_with`](crate::StateStore::open_with). The Raft log's counterpart is [`Disk`](crate::Disk).

pub use crate::store::codec::{decode as decode_row, put_mutations};
pub use crate::store::engine::{AfterRead, Batch, Cursor, Engine, EngineFactory, ReadJob, Sizes};
pub use crate::store::keys::{OF_MEMORY, STATE_FROM};
pub use crate::store::rows::encode as encode_row;
