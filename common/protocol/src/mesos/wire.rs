//! Translates between protobuf and the JSON form of the same message, as `mesos.proto` defines them.
//!
//! A message is read straight into JSON, because a dynamic message takes a kilobyte for a few bytes of input.

use super::Field;
use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use protobuf::descriptor::FileDescriptorProto;
use protobuf::reflect::{
    FieldDescriptor, FileDescriptor, MessageDescriptor, RuntimeFieldType, RuntimeType,
};
use protobuf::rt::WireType;
use protobuf::{CodedInputStream, CodedOutputStream, Message};
use serde_json::{Map, Value, json};
use std::sync::LazyLock;
use thiserror::Error;

static SCHEMA: LazyLock<Option<FileDescriptor>> = LazyLock::new(|| {
    let descriptor = include_bytes!(concat!(env!("OUT_DIR"), "/mesos.descriptor"));
    FileDescriptor::new_dynamic(FileDescriptorProto::parse_from_bytes(descriptor).ok()?, &[]).ok()
});

#[derive(Debug, Error)]
pub enum WireError {
    #[error(transparent)]
    Malformed(#[from] protobuf::Error),
    #[error("field {0} has the wrong wire type")]
    WireType(u32),
    #[error("the schema has no message {0}")]
    UnknownMessage(&'static str),
    #[error("it has too many values")]
    TooManyValues,
}

pub(super) fn message(name: &'static str) -> Result<MessageDescriptor, WireError> {
    let found = SCHEMA.as_ref().and_then(|schema| schema.message_by_package_relative_name(name));
    found.ok_or(WireError::UnknownMessage(name))
}

/// Returns the type of a field, or of its items.
fn item_type(field: &FieldDescriptor) -> RuntimeType {
    match field.runtime_field_type() {
        RuntimeFieldType::Singular(kind)
        | RuntimeFieldType::Repeated(kind)
        | RuntimeFieldType::Map(_, kind) => kind,
    }
}

fn is_map(kind: &RuntimeType) -> bool {
    matches!(kind, RuntimeType::Message(entry) if entry.name().ends_with("Entry"))
}

/// Returns the dotted path of each field below a message that has no fields of its own, with a value of its type.
///
/// # Errors
/// The schema has no such message.
pub fn leaf_fields(name: &'static str) -> Result<Vec<(String, Value)>, WireError> {
    fn leaves(message: &MessageDescriptor) -> Vec<(String, Value)> {
        let of_field = |field: FieldDescriptor| {
            let (kind, name) = (item_type(&field), field.name().to_string());
            let value = match &kind {
                RuntimeType::Message(inner)
                    if inner.fields().next().is_some() && !is_map(&kind) =>
                {
                    return leaves(inner)
                        .into_iter()
                        .map(|(path, value)| (format!("{name}.{path}"), value))
                        .collect();
                }
                RuntimeType::Message(_) => json!({ "name": {"value": 1} }),
                RuntimeType::Enum(values) => {
                    json!(values.values().last().map(|value| value.name().to_string()))
                }
                RuntimeType::String | RuntimeType::VecU8 => "text".into(),
                RuntimeType::Bool => true.into(),
                _ => 1.into(),
            };
            vec![(name, value)]
        };
        message.fields().flat_map(of_field).collect()
    }
    Ok(leaves(&message(name)?))
}

/// As in proto2, unknown fields and unknown values of enums are skipped.
pub(super) fn decode(
    message: &MessageDescriptor,
    bytes: &[u8],
    values_left: &mut usize,
) -> Result<Value, WireError> {
    let (mut input, mut object) = (CodedInputStream::from_bytes(bytes), Map::new());
    while let Some(tag) = input.read_raw_tag_or_eof()? {
        let number = tag >> 3;
        let wire_type = WireType::new(tag & 7).ok_or(WireError::WireType(number))?;
        let Some(field) = message.field_by_number(number) else {
            input.skip_field(wire_type)?;
            continue;
        };
        let kind = item_type(&field);
        let expected = match kind {
            RuntimeType::F64 => WireType::Fixed64,
            RuntimeType::String | RuntimeType::VecU8 | RuntimeType::Message(_) => {
                WireType::LengthDelimited
            }
            _ => WireType::Varint,
        };
        let mut add = |value: Option<Value>| {
            value.into_iter().for_each(|value| insert(&mut object, &field, value))
        };
        if wire_type == expected {
            add(read(&kind, &mut input, values_left)?);
        } else if wire_type == WireType::LengthDelimited && field.is_repeated() {
            let packed = input.read_bytes()?;
            let mut items = CodedInputStream::from_bytes(&packed);
            while !items.eof()? {
                add(read(&kind, &mut items, values_left)?);
            }
        } else {
            return Err(WireError::WireType(number));
        }
    }
    Ok(object.into())
}

fn insert(object: &mut Map<String, Value>, field: &FieldDescriptor, mut value: Value) {
    let slot = object.entry(field.name()).or_insert(Value::Null);
    match slot {
        _ if is_map(&item_type(field)) => {
            let entry = value["value"].take();
            slot[value["key"].as_str().unwrap_or_default()] = entry;
        }
        Value::Array(items) => items.push(value),
        _ if field.is_repeated() => *slot = vec![value].into(),
        _ => *slot = value,
    }
}

fn read(
    kind: &RuntimeType,
    input: &mut CodedInputStream<'_>,
    values_left: &mut usize,
) -> Result<Option<Value>, WireError> {
    *values_left = values_left.checked_sub(1).ok_or(WireError::TooManyValues)?;
    Ok(Some(match kind {
        RuntimeType::Message(message) => decode(message, &input.read_bytes()?, values_left)?,
        // Mesos does not check that strings are UTF-8.
        RuntimeType::String => String::from_utf8_lossy(&input.read_bytes()?).into(),
        RuntimeType::VecU8 => BASE64_STANDARD.encode(input.read_bytes()?).into(),
        RuntimeType::Bool => input.read_bool()?.into(),
        RuntimeType::F64 | RuntimeType::F32 => match input.read_double()? {
            number if number.is_finite() => number.into(),
            f64::INFINITY => "Infinity".into(),
            number => number.to_string().into(),
        },
        RuntimeType::I32 | RuntimeType::I64 => input.read_int64()?.into(),
        RuntimeType::U32 | RuntimeType::U64 => input.read_uint64()?.into(),
        RuntimeType::Enum(values) => {
            return Ok(values
                .value_by_number(input.read_int32()?)
                .map(|value| value.name().into()));
        }
    }))
}

/// The JSON may come from a client, so it is read as loosely as a [`Field`]. Values of the wrong type are omitted.
pub(super) fn encode(message: &MessageDescriptor, value: &Value) -> Result<Vec<u8>, WireError> {
    let mut bytes = Vec::new();
    let mut output = CodedOutputStream::vec(&mut bytes);
    for field in message.fields() {
        let (kind, number) = (item_type(&field), field.number().unsigned_abs());
        let items = match &value[field.name()] {
            Value::Null => continue,
            Value::Object(map) if is_map(&kind) => &map
                .iter()
                .map(|(key, value)| json!({ "key": key, "value": value }))
                .collect::<Vec<_>>()[..],
            Value::Array(items) => items,
            item => std::slice::from_ref(item),
        };
        for item in items {
            write(&kind, number, item, &mut output).transpose()?;
        }
    }
    output.flush()?;
    drop(output);
    Ok(bytes)
}

fn write(
    kind: &RuntimeType,
    number: u32,
    item: &Value,
    output: &mut CodedOutputStream<'_>,
) -> Option<protobuf::Result<()>> {
    let float = || item.as_f64().or_else(|| item.as_str()?.trim().parse().ok());
    Some(match kind {
        RuntimeType::Message(message) => output.write_bytes(number, &encode(message, item).ok()?),
        RuntimeType::String => output.write_string(number, item.as_str()?),
        RuntimeType::VecU8 => {
            let text: String = item.as_str()?.split_whitespace().collect();
            output.write_bytes(number, &BASE64_STANDARD.decode(text).ok()?)
        }
        RuntimeType::Bool => output.write_bool(number, Field::root(item).flag(false).ok()?),
        RuntimeType::F64 | RuntimeType::F32 => output.write_double(number, float()?),
        RuntimeType::I32 | RuntimeType::I64 => {
            output.write_int64(number, item.as_i64().or_else(|| Some(float()? as i64))?)
        }
        RuntimeType::U32 | RuntimeType::U64 => {
            output.write_uint64(number, item.as_u64().or_else(|| Some(float()? as u64))?)
        }
        RuntimeType::Enum(values) => {
            output.write_enum(number, values.value_by_name(item.as_str()?)?.value())
        }
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn decode(message: &MessageDescriptor, bytes: &[u8]) -> Result<Value, WireError> {
        super::decode(message, bytes, &mut { usize::MAX })
    }

    fn task() -> Value {
        json!({
            "name": "ž", "data": "AAEC", "limits": {"cpus": {"value": "Infinity"}, "mem": {"value": 64.0}},
            "resources": [{"name": "ports", "type": "RANGES", "ranges": {"range": [{"begin": 1, "end": 2}]}}],
            "kill_policy": {"grace_period": {"nanoseconds": -1}}, "command": {"shell": false, "arguments": ["a", ""]},
        })
    }

    #[test]
    fn a_message_survives_both_translations() {
        let info = message("TaskInfo").unwrap();
        assert_eq!(decode(&info, &encode(&info, &task()).unwrap()).unwrap(), task());
    }

    #[test]
    fn loose_json_is_encoded_like_its_strict_form() {
        let info = message("HealthCheck").unwrap();
        let loose = json!({"http": {"port": "80", "statuses": 200}, "command": {"shell": "False", "user": null}, "x": 1, "type": 7});
        let strict = json!({"http": {"port": 80, "statuses": [200]}, "command": {"shell": false}});
        assert_eq!(encode(&info, &loose).unwrap(), encode(&info, &strict).unwrap());
    }

    #[test]
    fn packed_lists_are_read_and_unknown_fields_and_values_are_skipped() {
        let bytes = [0x0a, 6, 0xe8, 0x07, 0x7f, 0xf4, 0x07, 0x00, 0x78, 1];
        let decoded = decode(&message("Capabilities").unwrap(), &bytes).unwrap();
        assert_eq!(decoded, json!({"capabilities": ["CHOWN", "NET_ADMIN"]}));
    }

    #[test]
    fn damaged_input_is_an_error_or_an_object() {
        let info = message("TaskInfo").unwrap();
        let bytes = encode(&info, &task()).unwrap();
        assert!(decode(&info, &bytes[..bytes.len() - 1]).is_err());
        assert!(
            decode(&info, &[0xfb, 0x07].repeat(100_000)).is_err(),
            "groups nest without a limit"
        );
        for (at, byte) in
            (0..bytes.len()).flat_map(|at| (0..=255).step_by(5).map(move |byte| (at, byte)))
        {
            let mut damaged = bytes.clone();
            damaged[at] = byte;
            assert!(decode(&info, &damaged).ok().is_none_or(|value| value.is_object()));
        }
    }
}
