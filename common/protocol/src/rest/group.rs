//! Groups in requests and responses (Marathon's contract, section 2.3).

use super::update::{AppUpdate, Field};
use crate::timestamp;
use bramble_core::model::{GroupId, GroupRecord, Time};
use serde::Serialize;

/// A group in a request. Omitted keys keep their current values.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct GroupUpdate {
    /// As written in the request: relative or absolute.
    pub id: Field<String>,
    /// If given, the complete list of apps directly in the group: others are removed.
    pub apps: Field<Vec<AppUpdate>>,
    /// If given, the complete list of groups directly in the group: others are removed.
    pub groups: Field<Vec<GroupUpdate>>,
    /// As written in the request: relative or absolute.
    pub dependencies: Field<Vec<String>>,
    /// Factor by which to scale every app's instance count, in parts per million.
    pub scale_by_ppm: Field<u64>,
    /// The version to roll back to.
    pub version: Field<Time>,
}

impl GroupUpdate {
    /// Whether the request has only `id` and at most one of the exclusive keys `version` and
    /// `scaleBy`.
    pub fn has_only_exclusive_key(&self) -> bool {
        let other_fields = GroupUpdate {
            id: Field::Absent,
            scale_by_ppm: Field::Absent,
            version: Field::Absent,
            ..self.clone()
        };
        other_fields == GroupUpdate::default()
            && !(self.scale_by_ppm.is_specified() && self.version.is_specified())
    }
}

/// A group in a response. `A` is the type of its apps. Lists that were not requested are omitted.
#[derive(Clone, Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct GroupJson<A> {
    pub id: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub apps: Option<Vec<A>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    /// The pods with their status. Past versions of a group include only the pod definitions.
    pub pods: Option<Vec<serde_json::Value>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub groups: Option<Vec<GroupJson<A>>>,
    pub dependencies: Vec<String>,
    pub version: String,
    /// Omitted unless set, because strict clients reject unknown keys.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub enforce_role: Option<bool>,
}

impl<A> GroupJson<A> {
    /// A group without its members.
    pub fn bare(id: &GroupId, record: &GroupRecord) -> Self {
        Self {
            id: id.to_string(),
            apps: None,
            pods: None,
            groups: None,
            dependencies: record.dependencies.iter().map(|id| id.to_string()).collect(),
            version: timestamp::format(record.version),
            enforce_role: record.enforce_role,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn omits_lists_that_were_not_requested() {
        let mut group: GroupJson<u8> = GroupJson::bare(&GroupId::root(), &GroupRecord::default());
        let text = |group: &GroupJson<u8>| serde_json::to_string(group).unwrap();
        assert_eq!(
            text(&group),
            r#"{"id":"/","dependencies":[],"version":"1970-01-01T00:00:00.000Z"}"#
        );
        group.apps = Some(vec![1]);
        group.pods = Some(Vec::new());
        group.groups = Some(Vec::new());
        group.enforce_role = Some(true);
        assert_eq!(
            text(&group),
            r#"{"id":"/","apps":[1],"pods":[],"groups":[],"dependencies":[],"version":"1970-01-01T00:00:00.000Z","enforceRole":true}"#
        );
    }
}
