//! A serde deserializer that generates values. Unless a [`Source`] chooses, every option is set, every
//! collection has one item, and each enum cycles through its variants.

use serde::de::value::Error;
use serde::de::{self, DeserializeOwned, DeserializeSeed, IntoDeserializer, Visitor};
use std::collections::{BTreeMap, BTreeSet};

/// Sampling ends after this many values in a row without a new variant.
const IDLE_ROUNDS: usize = 150;

/// A struct or an enum, with the names of its fields or variants.
type Kind = (&'static str, &'static [&'static str]);

/// Returns values of `T` that together use every variant of every enum in it.
pub fn samples<T: DeserializeOwned>() -> Vec<T> {
    let (mut sampler, mut samples, mut idle_rounds) = (Sampler::default(), Vec::new(), 0);
    while idle_rounds < IDLE_ROUNDS {
        let before = sampler.covered.len();
        let sample = T::deserialize(&mut sampler).expect("the type accepts a generated value");
        idle_rounds += 1;
        if samples.is_empty() || sampler.covered.len() > before {
            samples.push(sample);
            idle_rounds = 0;
        }
    }
    samples
}

/// Chooses the parts of a generated value.
pub trait Source {
    /// Chooses a variant, a length or a boolean.
    fn below(&mut self, end: usize) -> usize;
    fn number(&mut self) -> u64;
    /// `type_name` is that of the innermost field or element that holds the text.
    fn text(&mut self, type_name: &str) -> String;
}

/// Returns `None` if a type rejects a value that the source has chosen.
pub fn generate<T: DeserializeOwned>(source: &mut dyn Source) -> Option<T> {
    T::deserialize(&mut Sampler { source: Some(source), ..Sampler::default() }).ok()
}

#[derive(Default)]
struct Sampler<'s> {
    source: Option<&'s mut dyn Source>,
    type_name: &'static str,
    next_variant: BTreeMap<Kind, usize>,
    covered: BTreeSet<(Kind, &'static str)>,
    /// The types that enclose the current value.
    stack: Vec<Kind>,
}

impl Sampler<'_> {
    /// Options and collections are empty inside a type that contains itself, which ends the
    /// recursion.
    fn items(&mut self, most: usize) -> usize {
        let is_recursive = BTreeSet::from_iter(&self.stack).len() < self.stack.len();
        if is_recursive {
            0
        } else {
            self.source.as_mut().map_or(1, |source| source.below(most + 1))
        }
    }

    fn value<'de, S: DeserializeSeed<'de>>(&mut self, seed: S) -> Result<S::Value, Error> {
        self.type_name = std::any::type_name::<S::Value>();
        seed.deserialize(self)
    }

    fn inside<T>(&mut self, kind: Kind, visit: impl FnOnce(&mut Self) -> T) -> T {
        self.stack.push(kind);
        let value = visit(self);
        self.stack.pop();
        value
    }
}

/// Deserializer methods for primitive types, with the expression that gives each its value.
macro_rules! primitives {
    ($sampler:ident: $($($method:ident)+ => $visit:ident($($value:expr)?);)+) => {$(
        primitives!(@each $sampler $visit ($($value)?) $($method)+);
    )+};
    (@each $sampler:ident $visit:ident $arguments:tt $($method:ident)+) => {$(
        fn $method<V: Visitor<'de>>($sampler, visitor: V) -> Result<V::Value, Error> {
            visitor.$visit $arguments
        }
    )+};
}

impl<'de> de::Deserializer<'de> for &mut Sampler<'_> {
    type Error = Error;

    primitives! {
        self:
        deserialize_u8 deserialize_u16 deserialize_u32 deserialize_u64
            => visit_u64(self.source.as_mut().map_or(7, |source| source.number()));
        deserialize_i8 deserialize_i16 deserialize_i32 deserialize_i64 => visit_i8(-7);
        deserialize_f32 deserialize_f64 => visit_f64(0.5);
        deserialize_bool => visit_bool(self.source.as_mut().is_none_or(|source| source.below(2) == 1));
        deserialize_char deserialize_str deserialize_string deserialize_any
            => visit_string(self.source.as_mut().map_or("x".into(), |source| source.text(self.type_name)));
        deserialize_bytes deserialize_byte_buf => visit_bytes(b"x");
        deserialize_unit deserialize_identifier deserialize_ignored_any => visit_unit();
    }

    fn is_human_readable(&self) -> bool {
        false
    }

    fn deserialize_option<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        if self.items(1) == 0 { visitor.visit_none() } else { visitor.visit_some(self) }
    }

    fn deserialize_unit_struct<V: Visitor<'de>>(
        self,
        _: &str,
        visitor: V,
    ) -> Result<V::Value, Error> {
        visitor.visit_unit()
    }

    fn deserialize_newtype_struct<V: Visitor<'de>>(
        self,
        _: &str,
        visitor: V,
    ) -> Result<V::Value, Error> {
        visitor.visit_newtype_struct(self)
    }

    fn deserialize_seq<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        visitor.visit_seq(Items(self.items(2), self))
    }

    fn deserialize_map<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        visitor.visit_map(Items(self.items(2), self))
    }

    fn deserialize_tuple<V: Visitor<'de>>(
        self,
        length: usize,
        visitor: V,
    ) -> Result<V::Value, Error> {
        visitor.visit_seq(Items(length, self))
    }

    fn deserialize_tuple_struct<V: Visitor<'de>>(
        self,
        _: &str,
        length: usize,
        visitor: V,
    ) -> Result<V::Value, Error> {
        visitor.visit_seq(Items(length, self))
    }

    fn deserialize_struct<V: Visitor<'de>>(
        self,
        name: &'static str,
        fields: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, Error> {
        self.inside((name, fields), |sampler| visitor.visit_seq(Items(fields.len(), sampler)))
    }

    fn deserialize_enum<V: Visitor<'de>>(
        self,
        name: &'static str,
        variants: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, Error> {
        // Uncovered variants come first, so that an enum that is rarely reached is covered too.
        let kind = (name, variants);
        let round = self.next_variant.entry(kind).and_modify(|round| *round += 1).or_default();
        let uncovered = variants.iter().find(|variant| !self.covered.contains(&(kind, **variant)));
        let variant = *uncovered.unwrap_or(&variants[*round % variants.len()]);
        let variant =
            self.source.as_mut().map_or(variant, |source| variants[source.below(variants.len())]);
        self.covered.insert((kind, variant));
        self.inside(kind, |sampler| visitor.visit_enum(Variant(variant, sampler)))
    }
}

/// The remaining items of a sequence, a map or a struct.
struct Items<'a, 's>(usize, &'a mut Sampler<'s>);

impl<'de> de::SeqAccess<'de> for Items<'_, '_> {
    type Error = Error;

    fn next_element_seed<S: DeserializeSeed<'de>>(
        &mut self,
        seed: S,
    ) -> Result<Option<S::Value>, Error> {
        let Some(remaining) = self.0.checked_sub(1) else { return Ok(None) };
        self.0 = remaining;
        self.1.value(seed).map(Some)
    }
}

impl<'de> de::MapAccess<'de> for Items<'_, '_> {
    type Error = Error;

    fn next_key_seed<S: DeserializeSeed<'de>>(
        &mut self,
        seed: S,
    ) -> Result<Option<S::Value>, Error> {
        de::SeqAccess::next_element_seed(self, seed)
    }

    fn next_value_seed<S: DeserializeSeed<'de>>(&mut self, seed: S) -> Result<S::Value, Error> {
        self.1.value(seed)
    }
}

struct Variant<'a, 's>(&'static str, &'a mut Sampler<'s>);

impl<'de> de::EnumAccess<'de> for Variant<'_, '_> {
    type Error = Error;
    type Variant = Self;

    fn variant_seed<S: DeserializeSeed<'de>>(self, seed: S) -> Result<(S::Value, Self), Error> {
        Ok((seed.deserialize(self.0.into_deserializer())?, self))
    }
}

impl<'de> de::VariantAccess<'de> for Variant<'_, '_> {
    type Error = Error;

    fn unit_variant(self) -> Result<(), Error> {
        Ok(())
    }

    fn newtype_variant_seed<S: DeserializeSeed<'de>>(self, seed: S) -> Result<S::Value, Error> {
        self.1.value(seed)
    }

    fn tuple_variant<V: Visitor<'de>>(self, length: usize, visitor: V) -> Result<V::Value, Error> {
        visitor.visit_seq(Items(length, self.1))
    }

    fn struct_variant<V: Visitor<'de>>(
        self,
        fields: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, Error> {
        visitor.visit_seq(Items(fields.len(), self.1))
    }
}
