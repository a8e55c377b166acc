//! The traits for running a state store on an ordered key-value map other than RocksDB, and the encoding of the map's
//! rows.
//!
//! See [`StateStore::open_with`](crate::StateStore::open_with). The Raft log's counterpart is [`Disk`](crate::Disk).

pub use crate::store::codec::{decode as decode_row, put_mutations};
pub use crate::store::engine::{
    AfterRead, Engine, EngineBatch, EngineCursor, EngineFactory, EngineSizes, ReadJob,
};
pub use crate::store::keys::{IN_MEMORY_KINDS, STATE_FROM};
pub use crate::store::rows::encode as encode_row;
