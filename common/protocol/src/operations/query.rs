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
    /// Empty if the name is that of the field, in camel case.
    wire_name: &'static str,
    pub kind: ParameterKind,
    pub is_valid: fn(&str) -> bool,
}

impl Parameter {
    pub(super) const fn new<T: QueryValue>(field: &'static str, wire_name: &'static str) -> Self {
        Self { field, wire_name, kind: T::KIND, is_valid: T::is_valid }
    }

    pub fn name(&self) -> String {
        if self.wire_name.is_empty() { camel_case(self.field) } else { self.wire_name.into() }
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

pub(super) fn read<T: QueryValue>(
    query: &[(String, String)],
    parameters: &[Parameter],
    field: &str,
) -> T {
    let name = parameters.iter().find(|parameter| parameter.field == field).map(Parameter::name);
    let values =
        query.iter().filter(|(key, _)| Some(key) == name.as_ref()).map(|(_, value)| value.as_str());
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

/// A flag of the Docker API, for which every value is true except for a few.
#[derive(Clone, Copy, Default)]
pub struct DockerFlag(pub Option<bool>);

impl DockerFlag {
    pub fn is_set(self) -> bool {
        self.0 == Some(true)
    }
}

impl QueryValue for DockerFlag {
    const KIND: ParameterKind = ParameterKind::Flag;
    type Borrowed<'a> = bool;

    fn own(value: bool) -> Self {
        Self(Some(value))
    }

    fn read(values: &[&str]) -> Self {
        let is_false = |text: &str| {
            ["", "0", "no", "false", "none"].iter().any(|word| text.eq_ignore_ascii_case(word))
        };
        Self(values.first().map(|text| !is_false(text)))
    }

    fn write(&self) -> Vec<String> {
        self.0.write()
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
