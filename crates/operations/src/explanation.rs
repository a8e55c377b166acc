//! The explanation of what an interface is waiting for, as `ordo why` shows it.

use ordo_client::proto;
use ordo_format::Card;
use ordo_format::escape::one_line;
use serde::Serialize;
use utoipa::ToSchema;

use super::destination::{Destination, decisions_about, with_tries};
use super::interface::{Interface, Suspension, lines};
use super::{Message, span, unless_zero};

/// Explains what an interface's first unreleased message, its head, is waiting for.
#[derive(Debug, Serialize, ToSchema)]
pub struct Explanation {
    /// The interface.
    pub interface: Interface,
    /// One sentence for the stages, and one for each destination.
    pub sentences: Vec<String>,
    /// The first unreleased message; absent if everything is released.
    pub head: Option<Message>,
    /// How long the head has been in its stage.
    pub head_waiting_ms: u64,
    /// Number of messages that wait behind the head.
    pub behind: u64,
    /// Number of messages behind the head that have passed all stages.
    pub behind_ready: u64,
    /// Number of workers connected for the head's stage.
    pub workers: u32,
    /// True if contents are empty because the caller lacks the role `reader`.
    pub withheld: bool,
}

impl From<proto::ExplainInterfaceResponse> for Explanation {
    fn from(wire: proto::ExplainInterfaceResponse) -> Self {
        Self {
            interface: wire.interface.unwrap_or_default().into(),
            sentences: wire.sentences,
            head: wire.head.map(|head| Message::new(head, wire.withheld)),
            head_waiting_ms: wire.head_waiting_ms,
            behind: wire.behind,
            behind_ready: wire.behind_ready,
            workers: wire.workers,
            withheld: wire.withheld,
        }
    }
}

impl Card for Explanation {
    fn properties(&self) -> Vec<(&'static str, String)> {
        let mut properties = vec![
            ("interface", self.interface.name.clone()),
            ("sequences", self.interface.sequences()),
            ("released", format!("through {}", self.interface.watermark)),
        ];
        if let Some(head) = &self.head {
            properties.push(("head", head.status_text()));
            if self.head_waiting_ms > 0 {
                properties.push(("waiting for", span(self.head_waiting_ms)));
            }
            properties.push(("stage workers", self.workers.to_string()));
            let behind = format!(
                "{} messages, {} of them ready",
                self.behind, self.behind_ready
            );
            properties.push(("behind it", behind));
        }
        properties.push((
            "suspended",
            lines(&self.interface.suspensions, Suspension::sentence),
        ));
        properties.push(("switched back", self.interface.switched_back().to_owned()));
        properties.push(("held", self.interface.held().to_owned()));
        properties.push(("keys held", unless_zero(self.interface.held_keys)));
        properties.push((
            "destinations",
            lines(&self.interface.destinations, Destination::sentence),
        ));
        properties
    }

    fn below(&self) -> Option<String> {
        let name = &self.interface.name;
        let instance = &self.interface.instance;
        let failed = self.head.as_ref().and_then(Message::failed_turn);
        let decision = failed.map(|(sequence, turn)| {
            let commands = decisions_about(name, instance, sequence, "", turn);
            format!("#{sequence} has failed; {commands}")
        });
        let postponed = self.head.as_ref().and_then(Message::postponed);
        let wake = postponed.map(|sequence| {
            let instance = crate::instance::option(instance);
            format!("to run #{sequence} now:\n  ordo resolve {name} {sequence} retry{instance}")
        });
        let sentences = self
            .sentences
            .iter()
            .map(|text| one_line(text).into_owned());
        let sentences = sentences
            .chain(self.interface.release())
            .chain(decision)
            .chain(wake);
        let sentences: Vec<String> = sentences.collect();
        with_tries(
            (!sentences.is_empty()).then(|| sentences.join("\n")),
            name,
            instance,
            &self.interface.destinations,
        )
    }
}

#[cfg(test)]
mod tests {

    use super::*;
    use crate::interface::tests::wire;

    #[test]
    fn what_was_tried_at_a_head_is_shown_with_times_and_reasons() {
        let tried = proto::DeliveryTry {
            kind: proto::DeliveryTryKind::Sent.into(),
            at_ms: 1_767_600_000_000,
            reason: "no reply".into(),
        };
        let mut interface = wire();
        interface.destinations[0].repeats = 2;
        interface.destinations[0].turn = 4;
        interface.destinations[0].tries = vec![tried];
        let explanation = Explanation::from(proto::ExplainInterfaceResponse {
            interface: Some(interface),
            ..Default::default()
        });
        let json = serde_json::to_value(&explanation).unwrap();
        let destination = &json["interface"]["destinations"][0];
        assert_eq!(destination["tries"][0]["kind"], "sent");
        assert_eq!(
            (&destination["repeats"], &destination["turn"]),
            (&2.into(), &4.into())
        );
        let below = explanation.below().unwrap();
        for said in [
            "delivery history of #8 at default (turn 4)",
            "sent",
            "no reply",
        ] {
            assert!(below.contains(said), "{below}");
        }
        let destination = &explanation.interface.destinations[0];
        assert_eq!(
            destination.at_head(),
            "default, suspended for another 2.5 s, sent again 2 times (turn 4)"
        );
    }

    #[test]
    fn a_head_that_failed_is_explained_with_the_commands_that_decide() {
        let head = proto::Message {
            sequence: 9,
            status: proto::MessageStatus::Failed.into(),
            turn: 3,
            ..Default::default()
        };
        let explanation = Explanation::from(proto::ExplainInterfaceResponse {
            interface: Some(wire()),
            head: Some(head),
            ..Default::default()
        });
        let below = explanation.below().unwrap();
        for decision in ["retry", "skip"] {
            let command = format!("ordo resolve rad 9 {decision} --turn 3");
            assert!(below.contains(&command), "{below}");
        }
    }

    #[test]
    fn an_explanation_without_a_head_says_so_to_programs() {
        let wire = proto::ExplainInterfaceResponse {
            interface: Some(wire()),
            sentences: vec!["everything is released".into()],
            ..Default::default()
        };
        let explanation = Explanation::from(wire);
        let json = serde_json::to_value(&explanation).unwrap();
        assert!(json["head"].is_null());
        assert_eq!(json["interface"]["name"], "rad");
        assert_eq!(explanation.below().unwrap(), "everything is released");
    }
}
