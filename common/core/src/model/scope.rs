//! A set of changed keys, which may be unknown.

use std::collections::BTreeSet;

/// The keys that may have changed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Scope<T> {
    Only(BTreeSet<T>),
    All,
}

impl<T> Default for Scope<T> {
    fn default() -> Self {
        Self::Only(BTreeSet::new())
    }
}

impl<T: Clone + Ord> Scope<T> {
    pub fn contains(&self, key: &T) -> bool {
        match self {
            Self::All => true,
            Self::Only(keys) => keys.contains(key),
        }
    }

    pub fn is_all(&self) -> bool {
        matches!(self, Self::All)
    }

    pub fn add<'a>(&mut self, keys: impl IntoIterator<Item = &'a T>)
    where
        T: 'a,
    {
        if let Self::Only(own) = self {
            own.extend(keys.into_iter().cloned());
        }
    }

    pub fn merge(&mut self, other: &Self) {
        match other {
            Self::Only(keys) => self.add(keys),
            Self::All => *self = Self::All,
        }
    }

    /// Returns the changed keys, which are `all` unless they are known.
    pub fn keys<'a>(&'a self, all: impl Iterator<Item = &'a T>) -> BTreeSet<&'a T> {
        match self {
            Self::Only(keys) => keys.iter().collect(),
            Self::All => all.collect(),
        }
    }
}
