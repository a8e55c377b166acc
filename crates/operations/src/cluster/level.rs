//! The cluster's feature level, and whether it can be raised.

use ordo_format::{Card, Row, table};
use serde::Serialize;
use utoipa::ToSchema;

use super::{Member, Status};
use crate::span;

/// The cluster's feature level.
#[derive(Debug, Default, Serialize, ToSchema)]
pub struct Level {
    /// The cluster's feature level; null if no member of a cluster answers.
    pub feature_level: Option<u32>,
    /// True if all members answer and support a higher level.
    pub feature_level_raise_due: bool,
    /// Time until the leader raises the level by itself, which ends the possibility of a rollback. Null if no raise is
    /// due, or a node has turned the automatic raise off.
    pub feature_level_raise_in_ms: Option<u64>,
    /// What to do about it, as the end of a sentence.
    #[serde(skip)]
    pub advice: String,
}

impl Level {
    /// Determines whether the feature level can be raised. `level` is the highest level that any member has applied.
    pub(super) fn new(level: u32, nodes: &[Member]) -> Self {
        let supported = || nodes.iter().filter_map(|node| node.feature_level_max);
        let highest = supported().max().unwrap_or(0);
        let obstacles: Vec<String> = nodes
            .iter()
            .filter_map(|node| match (&node.own, node.feature_level_max) {
                (Some(_), Some(supported)) if supported >= highest => None,
                (Some(_), _) => Some(format!("node {} is upgraded", node.node_id)),
                (None, _) => Some(format!("node {} is reachable", node.node_id)),
            })
            .collect();
        let is_due = level < highest && obstacles.is_empty();
        let raise_in_ms = nodes.iter().try_fold(0, |longest, node| {
            Some(longest.max(node.own.as_ref()?.level_raise_in_ms?))
        });
        let mut this = Self {
            feature_level: Some(level),
            feature_level_raise_due: is_due,
            feature_level_raise_in_ms: if is_due { raise_in_ms } else { None },
            advice: String::new(),
        };
        if is_due {
            this.advice = match this.automatic_raise() {
                Some(when) => format!(
                    "; all nodes support level {highest}: it is {when}, or at once by `ordo cluster level raise`"
                ),
                None => {
                    format!("; all nodes support level {highest}: run `ordo cluster level raise`")
                }
            };
        } else if level < highest {
            let obstacles = obstacles.join(" and ");
            this.advice = format!("; level {highest} is possible once {obstacles}");
        }
        this
    }

    /// Says when the leader raises the level by itself, as in "raised automatically in 5 h".
    pub(crate) fn automatic_raise(&self) -> Option<String> {
        Some(match self.feature_level_raise_in_ms? {
            0 => "raised automatically in a moment".to_owned(),
            ms => format!("raised automatically in {}", span(ms)),
        })
    }

    /// Formats the feature level, with advice on raising it if a higher level is available.
    pub fn sentence(&self) -> String {
        self.feature_level
            .map_or_else(String::new, |level| format!("{level}{}", self.advice))
    }
}

/// The level with each member's support, for `ordo cluster level`.
#[derive(Debug, Serialize, ToSchema)]
pub struct Levels {
    /// The feature level.
    #[serde(flatten)]
    pub level: Level,
    /// What each member supports.
    pub nodes: Vec<Support>,
}

/// The feature levels that a node supports.
#[derive(Debug, Serialize, ToSchema)]
pub struct Support {
    /// The node's id.
    pub node_id: u64,
    /// `None` if it does not answer.
    pub version: Option<String>,
    /// The highest level that it supports, if that is known.
    pub feature_level_max: Option<u32>,
}

impl Status {
    /// Extracts the cluster's feature level and the highest level that each member supports.
    pub fn levels(self) -> Levels {
        let nodes = self.nodes.into_iter().map(|node| Support {
            node_id: node.node_id,
            version: node.own.map(|own| own.version),
            feature_level_max: node.feature_level_max,
        });
        Levels {
            level: self.level,
            nodes: nodes.collect(),
        }
    }
}

impl Row for Support {
    const HEADINGS: &'static [&'static str] = &[">node", "version", ">highest level"];

    fn cells(&self) -> Vec<String> {
        let level = self.feature_level_max;
        vec![
            self.node_id.to_string(),
            self.version.as_deref().unwrap_or("unreachable").to_owned(),
            level.map_or_else(|| "–".to_owned(), |level| level.to_string()),
        ]
    }
}

impl Card for Levels {
    fn properties(&self) -> Vec<(&'static str, String)> {
        vec![("feature level", self.level.sentence())]
    }

    fn below(&self) -> Option<String> {
        Some(table(&self.nodes))
    }
}
