//! Encodes and decodes the row fields that feature level 6 added. They are stored after the version byte
//! [`WITH_LEVEL_6`] and before the row's older encoding.

use super::{WITH_LEVEL_6, decode_plain, details_mut, details_of, prepend_fields};
use ordo_core::{ConfigHistory, InterfaceConfig, Key, Row};
use ordo_wire::convert::{interface_config_from_entry, interface_config_to_proto};
use ordo_wire::v1;
use prost::Message as _;

/// Inserts the version byte and the level 6 fields of `row` before the encoded row in `out`. Does nothing if those
/// fields all have their defaults.
pub(super) fn prepend(row: &Row, out: &mut Vec<u8>) {
    if let Row::Config(row) = row
        && row.history != ConfigHistory::default()
    {
        let numbered = InterfaceConfig {
            stages: row.config.numbered_stages.clone(),
            ..InterfaceConfig::default()
        };
        let stages = interface_config_to_proto(&numbered).stages;
        let stages: Vec<_> = stages.iter().map(v1::StageConfig::encode_to_vec).collect();
        return prepend_fields(WITH_LEVEL_6, &(row.history, &row.stage_lists, stages), out);
    }
    if let Some(details) = details_of(row).filter(|details| details.stage_list > 0) {
        prepend_fields(WITH_LEVEL_6, &details.stage_list, out);
    }
}

/// Decodes the bytes after the version byte: the level 6 fields, followed by a row of an earlier version. Returns
/// `None` if the bytes are invalid.
pub(super) fn decode(key: &Key, bytes: &[u8]) -> Option<Row> {
    if matches!(key, Key::Config(_)) {
        let ((history, lists, stages), rest) =
            postcard::take_from_bytes::<(_, _, Vec<&[u8]>)>(bytes).ok()?;
        let mut row = super::decode_config(rest).ok()?;
        let mut numbered = interface_config_to_proto(&InterfaceConfig::default());
        numbered.stages = stages
            .into_iter()
            .map(|bytes| v1::StageConfig::decode(bytes).ok())
            .collect::<Option<_>>()?;
        row.config.numbered_stages = interface_config_from_entry(numbered)?.stages;
        row.history = history;
        row.stage_lists = lists;
        return (history != ConfigHistory::default()).then(|| Row::Config(Box::new(row)));
    }
    let (stage_list, rest) = postcard::take_from_bytes(bytes).ok()?;
    let mut row = decode_plain(key, rest).ok()?;
    details_mut(&mut row)?.stage_list = stage_list;
    (stage_list > 0).then_some(row)
}
