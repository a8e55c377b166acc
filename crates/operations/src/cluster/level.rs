//! The cluster's feature level, and whether it can be raised.

use ordo_format::{Card, Row, table};
use serde::Serialize;
use utoipa::ToSchema;

use super::{Member, Status};

/// The highest feature level that a node of version 0.1 can support. Such nodes do not report a level.
pub(super) const LEVEL_OF_0_1: u32 = 2;

/// The cluster's feature level.
#[derive(Debug, Default, Serialize, ToSchema)]
pub struct Level {
    /// `None` if only nodes of version 0.1 answer.
    pub feature_level: Option<u32>,
    /// True if all members answer and support a higher level.
    pub feature_level_raise_due: bool,
    /// What to do about it, as the end of a sentence.
    #[serde(skip)]
    pub advice: String,
}

impl Level {
    /// Determines whether the feature level can be raised. `level` is the highest level that any member has applied, or
    /// 0 if no member reports one.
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
        let is_below = level > 0 && level < highest;
        let advice = match (is_below, obstacles.is_empty()) {
            (false, _) => String::new(),
            (true, true) => {
                format!("; all nodes support level {highest}: run `ordo cluster level raise`")
            }
            (true, false) => format!(
                "; level {highest} is possible once {}",
                obstacles.join(" and ")
            ),
        };
        Self {
            feature_level: (level > 0).then_some(level),
            feature_level_raise_due: is_below && obstacles.is_empty(),
            advice,
        }
    }

    /// Formats the feature level, with advice on raising it if a higher level is available.
    pub fn sentence(&self) -> String {
        match self.feature_level {
            Some(level) => format!("{level}{}", self.advice),
            None => format!("{LEVEL_OF_0_1} at most: the reachable nodes run version 0.1"),
        }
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
