//! Translates a group request into changes: resolves relative ids, replaces members and scales
//! apps.
//!
//! Like the rest of `normalize`, this module performs no I/O. `core` detects conflicts with
//! existing apps, locks and dependency cycles when it applies the changes.

use super::normalize;
use crate::rest::error::{FieldError, fields};
use crate::rest::group::GroupUpdate;
use crate::rest::update::{AppUpdate, Field};
use bramble_core::command::{AppChange, GroupChange};
use bramble_core::model::{App, AppId, Group, GroupId, PPM, Time};
use bramble_core::validate::{self, Violation};
use std::collections::BTreeSet;
use std::sync::Arc;

/// Maximum number of instances per app (a 32-bit integer in Marathon).
const INSTANCES_MAX: u64 = i32::MAX as u64;
/// Maximum number of errors reported per request. More errors would only be repetitive.
const ERRORS_MAX: usize = 200;

const NOT_EXCLUSIVE: &str = "not allowed in conjunction with other properties.";

/// The changes that result from a group request.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct GroupChanges {
    pub groups: Vec<GroupChange>,
    pub apps: Vec<AppChange>,
}

/// Resolves a group id from a request relative to the group `base`.
///
/// # Errors
/// Every rule that the id violates, reported at `/id`.
pub fn resolve_group_id(text: &str, base: &GroupId) -> Result<GroupId, FieldError> {
    match validate::resolve_path(text, base.as_str()) {
        Ok(path) => Ok(GroupId::new(path)),
        Err(errors) => Err(FieldError { path: "/id".into(), errors }),
    }
}

/// Checks that a request is either a single operation (`scaleBy`, `version`) or a definition, but
/// not both.
///
/// # Errors
/// An error at the operation's key, if the request also has other keys.
pub fn check_exclusive(update: &GroupUpdate) -> Result<(), Vec<FieldError>> {
    let exclusive_keys = [
        ("/scaleBy", update.scale_by_ppm.is_specified()),
        ("/version", update.version.is_specified()),
    ];
    if update.has_only_exclusive_key() || exclusive_keys.iter().all(|(_, present)| !present) {
        return Ok(());
    }
    let present = exclusive_keys.iter().filter(|(_, present)| *present);
    Err(present.map(|(path, _)| FieldError::new(*path, NOT_EXCLUSIVE)).collect())
}

/// Returns the changes that apply the definition in `update` to group `id`.
///
/// # Errors
/// All validation errors in the tree, each with its path.
pub fn define(
    update: &GroupUpdate,
    id: &GroupId,
    current: &Group,
    now: Time,
) -> Result<GroupChanges, Vec<FieldError>> {
    let mut walk = Walk::new(current, now);
    walk.group(update, id, "");
    if walk.errors.is_empty() { Ok(walk.changes) } else { Err(walk.errors) }
}

struct Walk<'a> {
    current: &'a Group,
    now: Time,
    changes: GroupChanges,
    errors: Vec<FieldError>,
    apps: BTreeSet<String>,
    groups: BTreeSet<String>,
}

impl<'a> Walk<'a> {
    fn new(current: &'a Group, now: Time) -> Self {
        Self {
            current,
            now,
            changes: GroupChanges::default(),
            errors: Vec::new(),
            apps: BTreeSet::new(),
            groups: BTreeSet::new(),
        }
    }

    fn fail(&mut self, path: &str, mut error: FieldError) {
        if self.errors.len() < ERRORS_MAX {
            error.path = if error.path == "/" && !path.is_empty() {
                path.to_string()
            } else {
                format!("{path}{}", error.path)
            };
            self.errors.push(error);
        }
    }

    fn group(&mut self, update: &GroupUpdate, id: &GroupId, path: &str) {
        let existing = self.current.groups.get(id).map(|record| record.dependencies.clone());
        let dependencies = match update.dependencies.given() {
            Some(texts) => self.dependencies(texts, id.as_str(), path),
            None => existing.unwrap_or_default(),
        };
        self.changes.groups.push(GroupChange::Put { id: id.clone(), dependencies });
        // Ignore `pods`: they are defined through their own endpoint, and appear here only if the
        // client copied an earlier response.
        if let Some(apps) = update.apps.given() {
            for (i, app) in apps.iter().enumerate() {
                self.member(app, id, &format!("{path}/apps({i})"));
            }
            self.remove_others(id);
        }
        if let Some(groups) = update.groups.given() {
            self.subgroups(groups, id, path);
        }
    }

    fn dependencies(&mut self, texts: &[String], base: &str, path: &str) -> Vec<AppId> {
        let mut ids: Vec<AppId> = Vec::new();
        for (i, text) in texts.iter().enumerate() {
            match validate::resolve(text, base) {
                Ok(id) if ids.contains(&id) => {}
                Ok(id) => ids.push(id),
                Err(errors) => {
                    let error = FieldError { path: format!("/dependencies({i})"), errors };
                    self.fail(path, error);
                }
            }
        }
        ids
    }

    /// Removes the group's direct child apps that the request does not define.
    fn remove_others(&mut self, group: &GroupId) {
        let members = self.current.apps_below(group);
        let removed = members.filter(|(id, app)| {
            !app.is_pod() && is_direct(id.as_str(), group) && !self.apps.contains(id.as_str())
        });
        self.changes.apps.extend(removed.map(|(id, _)| AppChange::Remove(id.clone())));
    }

    /// Resolves an app or pod id. Records an error and returns `None` if the id is invalid or
    /// duplicated.
    fn resolve_member_id(
        &mut self,
        id: &Field<String>,
        group: &GroupId,
        path: &str,
    ) -> Option<AppId> {
        let resolved = match id.given() {
            Some(text) => validate::resolve(text, group.as_str())
                .map_err(|errors| FieldError { path: "/id".into(), errors })
                .and_then(|id| {
                    check_child(text, id.as_str(), group)?;
                    Ok(id)
                }),
            None => Err(FieldError::new("/id", "error.path.missing")),
        };
        let id = match resolved {
            Ok(id) => id,
            Err(error) => {
                self.fail(path, error);
                return None;
            }
        };
        if !self.apps.insert(id.to_string()) {
            self.fail(path, FieldError::new("/id", format!("{id} is defined twice")));
            return None;
        }
        self.check_id_conflict(id.as_str(), path);
        Some(id)
    }

    fn put(&mut self, app: App) {
        let exists = self.current.apps.contains_key(&app.id);
        let change = if exists { AppChange::Update } else { AppChange::Create };
        self.changes.apps.push(change(app));
    }

    fn member(&mut self, update: &AppUpdate, group: &GroupId, path: &str) {
        let Some(id) = self.resolve_member_id(&update.id, group, path) else { return };
        let mut update = update.clone();
        if let Field::Given(texts) = &update.dependencies {
            let ids = self.dependencies(&texts.clone(), group.as_str(), path);
            update.dependencies = Field::Given(ids.into_iter().map(|id| id.to_string()).collect());
        }
        let app = match normalize(&update, id.clone(), None, self.now) {
            Ok(app) => app,
            Err(errors) => {
                return errors.into_iter().for_each(|error| self.fail(path, error));
            }
        };
        self.violations(&app, path);
        self.put(app);
    }

    fn violations(&mut self, app: &App, path: &str) {
        let mut violations: Vec<Violation> = validate::validate(app);
        let old = self.current.apps.get(&app.id).map(Arc::as_ref);
        violations.extend(validate::validate_new(old, app));
        if let Some(old) = old {
            violations.extend(validate::validate_change(old, app));
        }
        for error in fields(&violations) {
            self.fail(path, error);
        }
    }

    fn subgroups(&mut self, groups: &[GroupUpdate], group: &GroupId, path: &str) {
        let mut listed = BTreeSet::new();
        for (i, update) in groups.iter().enumerate() {
            let path = format!("{path}/groups({i})");
            let resolved = match update.id.given() {
                Some(text) => resolve_group_id(text, group).and_then(|id| {
                    check_child(text, id.as_str(), group)?;
                    Ok(id)
                }),
                None => Err(FieldError::new("/id", "error.path.missing")),
            };
            match resolved {
                Ok(id) if !self.groups.insert(id.to_string()) => {
                    self.fail(&path, FieldError::new("/id", format!("{id} is defined twice")));
                }
                Ok(id) => {
                    self.check_id_conflict(id.as_str(), &path);
                    for key in check_exclusive(update).err().into_iter().flatten() {
                        self.fail(&path, key);
                    }
                    if update.scale_by_ppm.is_specified() {
                        let message = "only the group in the request path can be scaled";
                        self.fail(&path, FieldError::new("/scaleBy", message));
                    }
                    if listed.insert(id.clone()) {
                        self.group(update, &id, &path);
                    }
                }
                Err(error) => self.fail(&path, error),
            }
        }
        let removed = self.current.groups_below(group).map(|(id, _)| id);
        // An app in the request may be inside a group that the request does not list.
        let is_retained = |id: &GroupId| {
            let prefix = id.prefix();
            let group = listed.iter().any(|l| l == id || l.as_str().starts_with(&prefix));
            group || self.apps.iter().any(|app| app.starts_with(&prefix))
        };
        let removed: Vec<GroupId> = removed
            .filter(|id| is_direct(id.as_str(), group) && !is_retained(id))
            .cloned()
            .collect();
        self.changes.groups.extend(removed.into_iter().map(GroupChange::Remove));
    }

    fn check_id_conflict(&mut self, id: &str, path: &str) {
        if self.apps.contains(id) && self.groups.contains(id) {
            let message = "Groups and Applications may not have the same identifier.";
            self.fail(path, FieldError::new("/id", message));
        }
    }
}

/// Checks a member's id. An absolute id must be a direct child of the group, and a relative id must
/// not escape the group.
fn check_child(text: &str, id: &str, group: &GroupId) -> Result<(), FieldError> {
    let is_descendant = id.starts_with(&group.prefix()) && id != group.as_str();
    let child = !text.starts_with('/') || group.is_root() || is_direct(id, group);
    if is_descendant && child {
        return Ok(());
    }
    Err(FieldError::new("/id", format!("Identifier is not child of '{group}'")))
}

fn is_direct(id: &str, group: &GroupId) -> bool {
    GroupId::parent_of(id).as_ref() == Some(group)
}

/// Returns the changes that multiply the instance count of every app below `id`, rounding up.
///
/// # Errors
/// An app's new instance count is too large, reported at `/scaleBy`.
pub fn scale(
    current: &Group,
    id: &GroupId,
    factor_ppm: u64,
) -> Result<GroupChanges, Vec<FieldError>> {
    let mut changes = GroupChanges::default();
    let mut violations = Vec::new();
    for (_, app) in current.apps_below(id).filter(|(_, app)| !app.is_pod()) {
        let desired =
            (u128::from(app.instances) * u128::from(factor_ppm)).div_ceil(u128::from(PPM));
        let desired = u64::try_from(desired).unwrap_or(u64::MAX).min(INSTANCES_MAX);
        let instances = u32::try_from(desired).unwrap_or(u32::MAX);
        let scaled = App { instances, ..app.clone() };
        for violation in validate::validate(&scaled) {
            violations
                .push(Violation::new("/scaleBy", format!("{}: {}", app.id, violation.message)));
        }
        changes.apps.push(AppChange::Update(scaled));
    }
    violations.truncate(ERRORS_MAX);
    if violations.is_empty() { Ok(changes) } else { Err(fields(&violations)) }
}

/// Returns the changes that restore everything below `id` to its state in `previous`.
pub fn restore(current: &Group, id: &GroupId, previous: &Group) -> GroupChanges {
    let mut changes = GroupChanges::default();
    let group_entry =
        |group: &Group| group.groups.get(id).map(|r| (id.clone(), r.dependencies.clone()));
    let subtree = |group: &Group| -> Vec<(GroupId, Vec<AppId>)> {
        let all = group.groups_below(id).map(|(id, r)| (id.clone(), r.dependencies.clone()));
        group_entry(group).into_iter().chain(all).collect()
    };
    let retained: Vec<(GroupId, Vec<AppId>)> = subtree(previous);
    // Removals first: removing a group also removes its apps, and some of them may block a restored
    // path.
    let removed_groups =
        subtree(current).into_iter().filter(|(id, _)| !retained.iter().any(|(k, _)| k == id));
    let mut removed: Vec<GroupId> = Vec::new();
    for (group, _) in removed_groups {
        if !removed.iter().any(|above| group.as_str().starts_with(&above.prefix())) {
            removed.push(group);
        }
    }
    let is_in_removed_group =
        |app: &AppId| removed.iter().any(|group| app.as_str().starts_with(&group.prefix()));
    for (app, _) in current.apps_below(id) {
        if !previous.apps.contains_key(app) && !is_in_removed_group(app) {
            changes.apps.push(AppChange::Remove(app.clone()));
        }
    }
    for (app_id, app) in previous.apps_below(id) {
        let exists = current.apps.contains_key(app_id);
        let change = if exists { AppChange::Update } else { AppChange::Create };
        changes.apps.push(change(app.clone()));
    }
    changes.groups.extend(removed.into_iter().map(GroupChange::Remove));
    let put = |(id, dependencies)| GroupChange::Put { id, dependencies };
    changes.groups.extend(retained.into_iter().map(put));
    changes
}
