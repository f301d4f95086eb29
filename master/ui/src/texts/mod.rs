//! Translations. A text or a placeholder that is missing in any language is a compile error.

/// Defines a method of [`Language`] for each text, which is given in the order of the variants.
macro_rules! texts {
    ($($name:ident $(($($argument:ident),+))?: $en:literal, $ko:literal, $zh:literal, $ja:literal;)+) => {
        impl super::Language { $(texts!(@method $name $(($($argument),+))? [$en, $ko, $zh, $ja]);)+ }
    };
    (@method $name:ident [$($text:literal),+]) => {
        pub(crate) fn $name(self) -> &'static str { [$($text),+][self as usize] }
    };
    (@method $name:ident ($($argument:ident),+) [$en:literal, $ko:literal, $zh:literal, $ja:literal]) => {
        pub(crate) fn $name(self, $($argument: impl std::fmt::Display),+) -> String {
            match self {
                Self::English => format!($en, $($argument = $argument),+),
                Self::Korean => format!($ko, $($argument = $argument),+),
                Self::Chinese => format!($zh, $($argument = $argument),+),
                Self::Japanese => format!($ja, $($argument = $argument),+),
            }
        }
    };
}

mod access;
mod apps;
mod backups;
mod cluster;
mod editor;
mod events;
mod frameworks;
mod jobs;
mod layout;
mod problems;
mod projects;
mod remedies;
mod storage;
mod system;
mod time;

/// A web UI language.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Language {
    English,
    Korean,
    Chinese,
    Japanese,
}

impl Language {
    pub const ALL: [Language; 4] =
        [Language::English, Language::Korean, Language::Chinese, Language::Japanese];

    /// Returns the code for the HTML `lang` attribute.
    pub fn code(self) -> &'static str {
        match self {
            Language::English => "en",
            Language::Korean => "ko",
            Language::Chinese => "zh",
            Language::Japanese => "ja",
        }
    }

    /// Returns the language's native name.
    pub fn native_name(self) -> &'static str {
        match self {
            Language::English => "English",
            Language::Korean => "한국어",
            Language::Chinese => "中文",
            Language::Japanese => "日本語",
        }
    }

    /// Returns the first supported language in an `Accept-Language` header, or English.
    pub fn from_accept_language(list: &str) -> Language {
        let parse_tag = |tag: &str| {
            let code = tag.trim().get(..2)?.to_ascii_lowercase();
            Language::ALL.into_iter().find(|language| language.code() == code)
        };
        list.split(',').find_map(parse_tag).unwrap_or(Language::English)
    }
}
