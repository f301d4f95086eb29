//! The two encodings of calls and events. Handlers see only JSON.

use super::wire::{self, WireError};
use serde_json::Value;

/// The kind of client at the other end.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Api {
    #[default]
    Scheduler,
    Executor,
}

/// The encoding of a stream of events.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Encoding {
    #[default]
    Json,
    Protobuf(Api),
}

/// Returns whether the value of a `Content-Type` or `Accept` header asks for protobuf. As in Mesos, a client that
/// accepts both encodings gets JSON.
pub fn is_protobuf(header: Option<impl AsRef<[u8]>>) -> bool {
    let types = header.map(|header| String::from_utf8_lossy(header.as_ref()).to_ascii_lowercase());
    types.is_some_and(|types| types.contains("protobuf") && !types.contains("json"))
}

impl Api {
    /// Translates a call from protobuf into JSON.
    ///
    /// # Errors
    /// The bytes are not a protobuf message of this kind, or it has more than `values_max` values.
    pub fn decode_call(self, bytes: &[u8], mut values_max: usize) -> Result<Value, WireError> {
        wire::decode(
            &wire::message(if self == Self::Scheduler { "SchedulerCall" } else { "ExecutorCall" })?,
            bytes,
            &mut values_max,
        )
    }

    /// Returns the encoding for a client with this `Accept` header.
    pub fn encoding(self, accept: Option<impl AsRef<[u8]>>) -> Encoding {
        if is_protobuf(accept) { Encoding::Protobuf(self) } else { Encoding::Json }
    }
}

impl Encoding {
    pub fn media_type(self) -> &'static str {
        if self == Self::Json { "application/json" } else { "application/x-protobuf" }
    }

    /// Frames an event as a RecordIO record.
    pub fn record(self, event: &Value) -> Vec<u8> {
        let bytes = match self {
            Self::Json => ascii(event).into_bytes(),
            Self::Protobuf(api) => {
                let message = wire::message(if api == Api::Scheduler {
                    "SchedulerEvent"
                } else {
                    "ExecutorEvent"
                });
                // The schema has both messages, and a write to memory cannot fail.
                message.and_then(|message| wire::encode(&message, event)).unwrap_or_default()
            }
        };
        [format!("{}\n", bytes.len()).into_bytes(), bytes].concat()
    }
}

/// Removes the first record from the start of a JSON stream, if it is complete. A record that is not JSON is `null`.
pub fn take_record(stream: &mut Vec<u8>) -> Option<Value> {
    let start = stream.iter().position(|byte| *byte == b'\n')? + 1;
    let length: usize = std::str::from_utf8(&stream[..start - 1]).ok()?.parse().ok()?;
    let event = serde_json::from_slice(stream[start..].get(..length)?).unwrap_or_default();
    stream.drain(..start + length);
    Some(event)
}

/// JSON is written in ASCII, because some clients count characters instead of bytes.
fn ascii(event: &Value) -> String {
    let mut text = String::new();
    for c in event.to_string().chars() {
        if c.is_ascii() {
            text.push(c)
        } else {
            text.extend(c.encode_utf16(&mut [0; 2]).iter().map(|unit| format!("\\u{unit:04x}")))
        }
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::mesos::event::error;

    #[test]
    fn a_json_record_is_one_line_of_ascii() {
        let event = error("ž\n😀");
        let mut record = Encoding::Json.record(&event);
        assert!(record.is_ascii() && record.iter().filter(|byte| **byte == b'\n').count() == 1);
        assert_eq!(take_record(&mut record[..record.len() - 1].to_vec()), None);
        assert_eq!((take_record(&mut record), record.len()), (Some(event), 0));
    }

    #[test]
    fn each_api_numbers_its_events() {
        assert_eq!(
            Encoding::Protobuf(Api::Scheduler).record(&error("x")),
            b"7\n\x08\x07\x42\x03\x0a\x01x"
        );
        assert_eq!(
            Encoding::Protobuf(Api::Executor).record(&error("x")),
            b"7\n\x08\x06\x3a\x03\x0a\x01x"
        );
    }

    #[test]
    fn json_is_the_default() {
        for accept in [None, Some("*/*"), Some("application/x-protobuf, application/json")] {
            assert_eq!(Api::Scheduler.encoding(accept), Encoding::Json);
        }
        assert!(is_protobuf(Some("application/x-protobuf")));
    }
}
