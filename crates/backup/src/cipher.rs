//! Encryption and decryption of an object, one chunk at a time.
//!
//! The `age` crate reads and writes through blocking streams. These adapters back the streams with memory buffers, so
//! that no thread waits for the network.

use std::collections::VecDeque;
use std::io::{self, BufReader, ErrorKind, Read, Write};
use std::sync::Arc;

use age::stream::{StreamReader, StreamWriter};
use bytes::Bytes;
use parking_lot::{Mutex, MutexGuard};

use crate::error::{Error, Result};
use crate::keys::{Identities, Recipients};
use crate::limits::AGE_HEADER_BYTES_MAX;

const IN_MEMORY: &str = "writing to memory cannot fail";

/// Encrypts an object chunk by chunk. Without recipients, the chunks pass through unchanged.
pub(crate) struct Encrypter(Option<(StreamWriter<Pipe>, Pipe)>);

impl Encrypter {
    pub(crate) fn new(recipients: &Recipients) -> Self {
        Self((!recipients.is_empty()).then(|| {
            let encryptor = age::Encryptor::with_recipients(recipients.keys())
                .expect("valid recipients of one kind can be combined");
            let output = Pipe::default();
            let writer = encryptor.wrap_output(output.clone()).expect(IN_MEMORY);
            (writer, output)
        }))
    }

    /// Encrypts the next chunk, and returns the output produced since the last call.
    pub(crate) fn push(&mut self, chunk: Bytes) -> Bytes {
        let Some((writer, output)) = &mut self.0 else {
            return chunk;
        };
        writer.write_all(&chunk).expect(IN_MEMORY);
        output.drain()
    }

    /// Ends the stream, and returns the remaining output.
    pub(crate) fn finish(self) -> Bytes {
        self.0.map_or_else(Bytes::new, |(writer, _)| {
            writer.finish().expect(IN_MEMORY).drain()
        })
    }
}

/// Decrypts an object chunk by chunk. [`Identities::check`] must have passed for the object, so a failure means damage
/// and not a wrong key.
pub(crate) struct Decrypter {
    object: String,
    identities: Identities,
    input: Pipe,
    reader: Option<StreamReader<BufReader<Pipe>>>,
}

impl Decrypter {
    pub(crate) fn new(object: &str, identities: &Identities) -> Self {
        Self {
            object: object.to_owned(),
            identities: identities.clone(),
            input: Pipe::default(),
            reader: None,
        }
    }

    /// Decrypts the next chunk, and returns the plaintext that has been authenticated since the last call.
    pub(crate) fn push(&mut self, chunk: &[u8], is_last: bool) -> Result<Bytes> {
        let buffered = {
            let mut input = self.input.lock();
            input.bytes.extend(chunk);
            input.is_closed = is_last;
            input.bytes.len()
        };
        let damaged = || Error::damaged(&self.object, "it fails the check of its encryption");
        let reader = match &mut self.reader {
            Some(reader) => reader,
            // The `age` crate cannot resume parsing its header, so wait until enough bytes are buffered to hold the
            // largest header.
            None if buffered < AGE_HEADER_BYTES_MAX && !is_last => return Ok(Bytes::new()),
            None => self.reader.insert(
                age::Decryptor::new_buffered(BufReader::new(self.input.clone()))
                    .and_then(|decryptor| decryptor.decrypt(self.identities.keys()))
                    .map_err(|_| damaged())?,
            ),
        };
        let mut plaintext = Vec::with_capacity(buffered);
        match reader.read_to_end(&mut plaintext) {
            Err(error) if error.kind() != ErrorKind::WouldBlock => Err(damaged()),
            _ => Ok(plaintext.into()),
        }
    }
}

/// A shared in-memory byte queue. Reading from an empty queue fails with `WouldBlock` until the queue is closed.
#[derive(Clone, Default)]
struct Pipe(Arc<Mutex<PipeBuffer>>);

#[derive(Default)]
struct PipeBuffer {
    bytes: VecDeque<u8>,
    is_closed: bool,
}

impl Pipe {
    fn lock(&self) -> MutexGuard<'_, PipeBuffer> {
        self.0.lock()
    }

    fn drain(&self) -> Bytes {
        Vec::from(std::mem::take(&mut self.lock().bytes)).into()
    }
}

impl Read for Pipe {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let mut queue = self.lock();
        if queue.bytes.is_empty() && !queue.is_closed {
            Err(ErrorKind::WouldBlock.into())
        } else {
            queue.bytes.read(buffer)
        }
    }
}

impl Write for Pipe {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.lock().bytes.write(bytes)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
