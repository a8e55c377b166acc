//! HL7 over MLLP, through gateways and a real cluster.

mod connections;
mod corrected_orders;
mod cross_product;
mod final_rejections;
mod gateways;
mod held_destinations;
mod peer_cases;
mod public_data;
mod replies;
mod sequence_numbers;
mod takeover;
mod third_party;
mod warnings;
