//! Estimates the size of a definition, for byte limits.
//!
//! Masters of different versions must compute the same size, so the encoded size cannot be used: it
//! grows with every new field. Only text and the elements of lists and maps count.

use crate::model::App;
use serde::ser::{self, Serialize};
use std::fmt::Error;

/// The size charged for each list or map element, in addition to its text.
const ELEMENT_BYTES: usize = 16;

impl App {
    /// The approximate size of the definition in bytes.
    pub fn size_bytes(&self) -> usize {
        let mut size = Size(0);
        // Counting cannot fail.
        let _ = self.serialize(&mut size);
        size.0
    }
}

struct Size(usize);

/// Serializer methods for values that do not count.
macro_rules! ignore {
    ($($method:ident($($kind:ty),*) -> $result:tt)*) => {$(
        ignore!(@one $method($($kind),*) $result);
    )*};
    (@one $method:ident($($kind:ty),*) ()) => {
        fn $method(self $(, _: $kind)*) -> Result<(), Error> {
            Ok(())
        }
    };
    (@one $method:ident($($kind:ty),*) Self) => {
        fn $method(self $(, _: $kind)*) -> Result<Self, Error> {
            Ok(self)
        }
    };
}

/// Serializer methods for wrappers, whose content counts.
macro_rules! unwrap {
    ($($method:ident($($kind:ty),*))*) => {$(
        fn $method<T: ?Sized + Serialize>(self, $(_: $kind,)* value: &T) -> Result<(), Error> {
            value.serialize(self)
        }
    )*};
}

type Name = &'static str;

impl ser::Serializer for &mut Size {
    type Ok = ();
    type Error = Error;
    type SerializeSeq = Self;
    type SerializeTuple = Self;
    type SerializeTupleStruct = Self;
    type SerializeTupleVariant = Self;
    type SerializeMap = Self;
    type SerializeStruct = Self;
    type SerializeStructVariant = Self;

    fn serialize_str(self, text: &str) -> Result<(), Error> {
        self.serialize_bytes(text.as_bytes())
    }

    fn serialize_bytes(self, bytes: &[u8]) -> Result<(), Error> {
        self.0 += bytes.len();
        Ok(())
    }

    unwrap! {
        serialize_some() serialize_newtype_struct(Name) serialize_newtype_variant(Name, u32, Name)
    }

    ignore! {
        serialize_bool(bool) -> () serialize_char(char) -> ()
        serialize_i8(i8) -> () serialize_i16(i16) -> ()
        serialize_i32(i32) -> () serialize_i64(i64) -> ()
        serialize_u8(u8) -> () serialize_u16(u16) -> ()
        serialize_u32(u32) -> () serialize_u64(u64) -> ()
        serialize_f32(f32) -> () serialize_f64(f64) -> ()
        serialize_none() -> () serialize_unit() -> ()
        serialize_unit_struct(Name) -> () serialize_unit_variant(Name, u32, Name) -> ()
        serialize_seq(Option<usize>) -> Self serialize_map(Option<usize>) -> Self
        serialize_tuple(usize) -> Self serialize_tuple_struct(Name, usize) -> Self
        serialize_tuple_variant(Name, u32, Name, usize) -> Self
        serialize_struct(Name, usize) -> Self
        serialize_struct_variant(Name, u32, Name, usize) -> Self
    }
}

/// The traits for the members of compound values, with the bytes that each member adds.
macro_rules! members {
    ($($name:ident { $($method:ident($($kind:ty),*) $bytes:expr),* })*) => {$(
        impl ser::$name for &mut Size {
            type Ok = ();
            type Error = Error;

            $(fn $method<T: ?Sized + Serialize>(&mut self, $(_: $kind,)* value: &T) -> Result<(), Error> {
                self.0 += $bytes;
                value.serialize(&mut **self)
            })*

            fn end(self) -> Result<(), Error> {
                Ok(())
            }
        }
    )*};
}

members! {
    SerializeSeq { serialize_element() ELEMENT_BYTES }
    SerializeMap { serialize_key() ELEMENT_BYTES, serialize_value() 0 }
    SerializeTuple { serialize_element() 0 }
    SerializeTupleStruct { serialize_field() 0 }
    SerializeTupleVariant { serialize_field() 0 }
    SerializeStruct { serialize_field(Name) 0 }
    SerializeStructVariant { serialize_field(Name) 0 }
}

#[cfg(test)]
mod tests {
    use crate::model::{App, AppId};

    /// The state machine depends on these numbers: a new field must not change them.
    #[test]
    fn only_text_and_elements_count() {
        let mut app = App::with_defaults(AppId::new("/web"));
        app.port_definitions.clear();
        app.networks.clear();
        assert_eq!(app.size_bytes(), 4);
        app.cmd = Some("sleep 1".into());
        app.labels.insert("key".into(), "x".repeat(1000));
        assert_eq!(app.size_bytes(), 4 + 7 + 16 + 3 + 1000);
    }
}
