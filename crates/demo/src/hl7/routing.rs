//! Routes messages to laboratories by message type and sending facility.

use ordo_hl7::msh::Msh;

/// The laboratories, which are the destinations of every interface.
pub const LABS: [&str; 2] = ["north-lab", "south-lab"];
/// The sending facilities (MSH-4). Each is served by the laboratory at the same index of `LABS`.
pub const FACILITIES: [&str; 2] = ["SAMPLEWICK GENERAL", "FABLEHAVEN CLINIC"];

/// Returns true if a message is routed to laboratory `lab`, an index of [`LABS`].
///
/// An order goes to the laboratory that serves the sending facility, or to the first laboratory if the facility is
/// unknown. Any other message, such as an admission, goes to both.
pub fn is_for(lab: usize, message: &[u8]) -> bool {
    let Ok(msh) = Msh::scan(message) else {
        return true;
    };
    let serves = FACILITIES
        .iter()
        .position(|facility| facility.as_bytes() == msh.sending_facility());
    !msh.message_type().is_order() || serves.unwrap_or(0) == lab
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_order_is_for_one_laboratory_and_everything_else_for_both() {
        let labs = |facility: &str, message_type: &str| {
            let message = format!("MSH|^~\\&|HIS|{facility}|LIS|LAB|1||{message_type}|1|P|2.3\r");
            [0, 1].map(|lab| is_for(lab, message.as_bytes()))
        };
        assert_eq!(labs(FACILITIES[0], "ORM^O01"), [true, false]);
        assert_eq!(labs(FACILITIES[1], "OML^O21"), [false, true]);
        assert_eq!(labs("ELSEWHERE", "ORM^O01"), [true, false]);
        assert_eq!(labs(FACILITIES[1], "ADT^A01"), [true, true]);
    }
}
