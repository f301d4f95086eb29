//! The macro that declares operations. Square brackets mark optional parts:
//!
//! ```text
//! "/path/{name}" (name) ServedBy[, PathBehavior] {
//!     /// Summary
//!     METHOD Type: Requirement [ResponseFormat] [?(parameter [as "name"]: Type, ...)][, Body] [=> status | ... Response];
//! }
//! ```
//!
//! A query parameter's name is in camel case on the wire, unless it has `as`. Only an operation with `dry_run` accepts `dryRun`.

macro_rules! operations {
    ($($path:literal $segments:tt $served_by:ident $(, $behavior:ident)? {
        $($(#[doc = $summary:literal])? $method:ident $name:ident: $requirement:ident $($format:ident)?
            $(?($($field:ident $(as $wire:literal)?: $kind:ty),+))? $(, $body:ty)? $(=> $status:literal $(| $other:literal)* $response:path)?;)+
    })+) => {
        use super::{Endpoint, Operation, PathBehavior, PathParams, Requirement, Resource, ResponseFormat, Route, ServedBy};

        pub(super) static RESOURCES: &[Resource] = &[$(Resource {
            path: $path,
            served_by: ServedBy::$served_by,
            behavior: [$(PathBehavior::$behavior,)? PathBehavior::Usual][0],
            endpoints: &[$(types::$name::ENDPOINT),+],
        }),+];

        // Only the native operations are described.
        #[allow(dead_code)]
        pub fn visit(visitor: &mut impl super::Visitor) {
            $($(visitor.operation::<types::$name>();)+)+
        }

        pub(super) mod types {
            #[allow(unused_imports)]
            use crate::operations::DockerFlag;

            $($(super::operations!(@type $($summary)? $name $segments ($($($field: $kind),+)?));)+)+
        }

        $($(impl Operation for types::$name {
            const ENDPOINT: &'static Endpoint = &Endpoint {
                name: stringify!($name),
                summary: concat!($($summary)?).trim_ascii(),
                method: http::Method::$method,
                path: $path,
                requirement: Requirement::$requirement,
                format: [$(ResponseFormat::$format,)? ResponseFormat::Json][0],
                query: &[$($(super::Parameter::new::<$kind>(stringify!($field), concat!($($wire)?))),+)?],
                statuses: &[$($status $(, $other)*)?],
            };
            type Body = operations!(@first $($body,)? super::content::Empty);
            type Response = operations!(@first $($response,)? serde_json::Value);

            operations!(@methods $segments ($($($field)+)?));
        })+)+
    };
    (@first $first:ty $(, $other:ty)?) => { $first };
    (@type $($summary:literal)? $name:ident ($($segment:ident),*) ($($field:ident: $kind:ty),*)) => {
        $(#[doc = $summary])?
        #[derive(Clone, Default)]
        #[must_use]
        pub struct $name {
            $(pub $segment: String,)*
            $(pub $field: $kind,)*
        }

        impl $name {
            #[inline]
            pub fn new($($segment: &str),*) -> Self {
                Self { $($segment: $segment.into(),)* $($field: Default::default(),)* }
            }

            $(#[inline]
            pub fn $field(mut self, value: <$kind as crate::operations::QueryValue>::Borrowed<'_>) -> Self {
                self.$field = <$kind as crate::operations::QueryValue>::own(value);
                self
            })*
        }
    };
    (@methods ($($segment:ident),*) ($($field:ident)*)) => {
        fn parse(_path: &PathParams, _query: &[(String, String)]) -> Self {
            Self {
                $($segment: _path.named(stringify!($segment)).into(),)*
                $($field: super::query::read(_query, Self::ENDPOINT.query, stringify!($field)),)*
            }
        }

        #[inline]
        fn route(&self) -> Route {
            Route::new(Self::ENDPOINT, &[$(&self.$segment),*], &[$(super::QueryValue::write(&self.$field)),*])
        }
    };
}

pub(super) use operations;
