//! Replicates the journal: each follower and the leader send each other the lines that the other lacks.
//!
//! Only saved lines are sent, so a master never reuses a sequence number that another one has.

use super::Journal;
use super::line::Line;
use super::log::{Class, Cursor, SEGMENT_BYTES};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// Both the request and the response of an exchange.
#[derive(Debug, Default, Serialize, Deserialize)]
pub struct JournalDelta {
    /// The sender's positions.
    cursors: BTreeMap<Class, Cursor>,
    lines: BTreeMap<Class, String>,
}

impl Journal {
    /// Adds the lines of a peer's message.
    pub fn merge(&self, received: &JournalDelta) {
        received.lines.iter().for_each(|(class, text)| self.contents.lock().push(*class, text));
    }

    /// Returns the next message for a peer, given its last one or the default. Blocks.
    pub fn delta_after(&self, received: &JournalDelta) -> JournalDelta {
        let mut delta = JournalDelta::default();
        for class in Class::ALL {
            let contents = self.contents.lock();
            let log = &contents.logs[class as usize];
            delta.cursors.insert(class, log.cursor.clone());
            let Some(peer) = received.cursors.get(&class) else { continue };
            let segments = Vec::from_iter(
                log.segments.iter().filter(|segment| peer.is_behind(&segment.cursor)).cloned(),
            );
            drop(contents);
            for segment in segments {
                let lines = delta.lines.entry(class).or_default();
                if lines.len() < SEGMENT_BYTES {
                    lines.extend(
                        Line::all(&segment.read())
                            .filter(|line| peer.lacks(line))
                            .map(|line| line.text),
                    );
                }
            }
        }
        delta
    }
}
