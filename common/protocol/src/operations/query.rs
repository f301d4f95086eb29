//! The types of query parameters.

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ParameterKind {
    Flag,
    Number,
    Text,
    /// A string that must be present.
    Required,
    /// A string that may be repeated.
    List,
}

pub struct Parameter {
    field: &'static str,
    pub kind: ParameterKind,
    pub is_valid: fn(&str) -> bool,
}

impl Parameter {
    pub(super) const fn new<T: QueryValue>(field: &'static str) -> Self {
        Self { field, kind: T::KIND, is_valid: T::is_valid }
    }

    pub fn name(&self) -> String {
        camel_case(self.field)
    }
}

fn camel_case(field: &str) -> String {
    let mut name = field.to_string();
    while let Some(at) = name.find('_') {
        name.remove(at);
        name[at..=at].make_ascii_uppercase();
    }
    name
}

pub(super) fn read<T: QueryValue>(query: &[(String, String)], field: &str) -> T {
    let name = camel_case(field);
    let values = query.iter().filter(|(key, _)| *key == name).map(|(_, value)| value.as_str());
    T::read(&values.collect::<Vec<_>>())
}

pub trait QueryValue {
    const KIND: ParameterKind;
    /// The argument of the parameter's setter.
    type Borrowed<'a>;

    fn own(value: Self::Borrowed<'_>) -> Self;
    fn is_valid(_text: &str) -> bool {
        true
    }
    /// Converts all values of the parameter. Unless it is a list, the first one counts.
    fn read(values: &[&str]) -> Self;
    /// Returns no value for the default.
    fn write(&self) -> Vec<String>;
}

/// A flag whose absence does not mean `false`.
impl QueryValue for Option<bool> {
    const KIND: ParameterKind = ParameterKind::Flag;
    type Borrowed<'a> = Self;

    fn own(value: Self) -> Self {
        value
    }
    fn is_valid(text: &str) -> bool {
        ["true", "false"].iter().any(|word| text.eq_ignore_ascii_case(word))
    }
    /// Case is ignored, because Python clients send `True`. Any other value is false.
    fn read(values: &[&str]) -> Self {
        values.first().map(|text| text.eq_ignore_ascii_case("true"))
    }
    fn write(&self) -> Vec<String> {
        self.iter().map(ToString::to_string).collect()
    }
}

impl QueryValue for bool {
    const KIND: ParameterKind = ParameterKind::Flag;
    type Borrowed<'a> = Self;

    fn own(value: Self) -> Self {
        value
    }
    fn is_valid(text: &str) -> bool {
        Option::<bool>::is_valid(text)
    }
    fn read(values: &[&str]) -> Self {
        Option::<bool>::read(values).unwrap_or_default()
    }
    fn write(&self) -> Vec<String> {
        self.then_some(true).write()
    }
}

macro_rules! numbers {
    ($($number:ty),+) => {$(
        impl QueryValue for Option<$number> {
            const KIND: ParameterKind = ParameterKind::Number;
            type Borrowed<'a> = Self;

            fn own(value: Self) -> Self {
                value
            }
            fn is_valid(text: &str) -> bool {
                Self::read(&[text]).is_some()
            }
            fn read(values: &[&str]) -> Self {
                values.first()?.parse().ok()
            }
            fn write(&self) -> Vec<String> {
                self.iter().map(ToString::to_string).collect()
            }
        }
    )+};
}
numbers!(u16, u32, u64);

impl QueryValue for Option<String> {
    const KIND: ParameterKind = ParameterKind::Text;
    type Borrowed<'a> = Option<&'a str>;

    fn own(value: Option<&str>) -> Self {
        value.map(String::from)
    }
    fn read(values: &[&str]) -> Self {
        Self::own(values.first().copied())
    }
    fn write(&self) -> Vec<String> {
        Vec::from_iter(self.clone())
    }
}

/// The handler rejects an empty value, with a message that explains the parameter.
impl QueryValue for String {
    const KIND: ParameterKind = ParameterKind::Required;
    type Borrowed<'a> = &'a str;

    fn own(value: &str) -> Self {
        value.into()
    }
    fn read(values: &[&str]) -> Self {
        Option::<String>::read(values).unwrap_or_default()
    }
    fn write(&self) -> Vec<String> {
        vec![self.clone()]
    }
}

impl QueryValue for Vec<String> {
    const KIND: ParameterKind = ParameterKind::List;
    type Borrowed<'a> = &'a [String];

    fn own(values: &[String]) -> Self {
        values.to_vec()
    }
    fn read(values: &[&str]) -> Self {
        values.iter().map(ToString::to_string).collect()
    }
    fn write(&self) -> Vec<String> {
        self.clone()
    }
}
