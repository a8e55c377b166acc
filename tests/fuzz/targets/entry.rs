//! Log entries: any bytes are either refused or are an entry, and an entry that was read is the same after writing and
//! reading it again. Either way it is what prost alone makes of it.
#![no_main]

use bytes::Bytes;
use libfuzzer_sys::fuzz_target;
use ordo_core::Entry;
use ordo_storage::entry::{DecodeError, ENTRY_VERSION, decode, encode};
use ordo_test_support::by_prost;

/// That of 0.1.0, and today's.
const VERSIONS: [u8; 2] = [1, ENTRY_VERSION];

fuzz_target!(|data: &[u8]| {
    let read = decode(Bytes::copy_from_slice(data));
    if let Some((version, message)) = data.split_first()
        && VERSIONS.contains(version)
    {
        assert_eq!(outcome(&read), outcome(&by_prost::decode(message)));
    }
    let entry = match read {
        Ok(entry) => entry,
        Err(error) => return refused(data, &error),
    };
    assert!(VERSIONS.contains(&data[0]));
    // The original may have been written differently: with fields in another order, or unknown to this version.
    let written = encode(&entry);
    assert_eq!(written, by_prost::encode(&entry));
    let again = decode(written.clone()).expect("it was just written");
    // `Debug` leaves out payloads, and the bytes leave out fields that are not written: together they cover everything.
    assert_eq!(format!("{again:?}"), format!("{entry:?}"));
    assert_eq!(encode(&again), written);
});

/// The text and the bytes of an entry, or the error.
fn outcome(read: &Result<Entry, DecodeError>) -> Result<(String, Bytes), String> {
    match read {
        Ok(entry) => Ok((format!("{entry:?}"), encode(entry))),
        Err(error) => Err(error.to_string()),
    }
}

/// Checks that the version is examined before anything else.
fn refused(data: &[u8], error: &DecodeError) {
    match (data.first(), error) {
        (None, DecodeError::Field("version")) => {}
        (Some(&version), DecodeError::Version(named)) => {
            assert!(version == *named && !VERSIONS.contains(&version));
        }
        (Some(version), _) => assert!(VERSIONS.contains(version)),
        (None, _) => panic!("nothing at all was refused as {error}"),
    }
}
