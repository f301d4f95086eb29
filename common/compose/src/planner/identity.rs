//! Finds the group that a project is deployed to, and its mode for local paths.
//!
//! The first releases set no label and always named the group after the file's directory, so an unlabelled
//! group is matched to a file by comparing services.

use crate::cluster::{Cluster, DeployedApp};
use crate::error::{Refusal, TranslateError};
use crate::ids;
use crate::load::Project;
use bramble_core::model::{LABEL_LOCAL_PATHS, LABEL_PROJECT, LABEL_WORKING_DIR, LocalPaths};
use serde_json::Value;
use std::collections::BTreeMap;

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Identity {
    /// Without the leading slash.
    pub group: String,
    /// The name as written, with which the names of networks and volumes begin.
    pub name: String,
    pub(super) directory: Option<String>,
    /// The values of the apps' labels.
    pub(super) label: String,
    pub(super) working_dir: Option<String>,
}

/// The origin of a project's files.
#[derive(Clone, Copy)]
pub struct Naming<'a> {
    /// The value of `--project-name`.
    pub explicit: Option<&'a str>,
    /// The canonical path of the project's directory.
    pub directory: &'a str,
    pub directory_name: &'a str,
}

impl Identity {
    /// Identifies a project that has no directory.
    pub fn named(name: &str, cluster: &Cluster) -> Self {
        let group = ids::part(name);
        let deployed =
            |label| cluster.services(&group).find_map(|app| app.label(label)).map(String::from);
        Self {
            name: cluster.record(&group).map_or(name, |spec| &spec.name).into(),
            directory: None,
            label: deployed(LABEL_PROJECT).unwrap_or(group.clone()),
            working_dir: deployed(LABEL_WORKING_DIR),
            group,
        }
    }

    /// # Errors
    /// The file is invalid, or its group may belong to another project.
    pub fn of_files(
        project: &Project,
        naming: Naming<'_>,
        cluster: &Cluster,
    ) -> Result<Self, TranslateError> {
        // A file in the root directory is deployed under its project name.
        let directory_name = Some(naming.directory_name)
            .filter(|name| !name.is_empty())
            .or(project.name())
            .unwrap_or("compose");
        let of_directory = ids::part(directory_name);
        let of_name = project.name().map(ids::part);
        let file = crate::services(project, &of_directory)?;
        let is_same_directory =
            cluster.directories(&of_directory).any(|known| known == naming.directory);
        let group = match naming.explicit {
            Some(name) => ids::part(name),
            None => cluster.group_for(
                &file,
                of_name.as_deref(),
                &of_directory,
                is_same_directory,
                |service| project.is_inactive(service),
            )?,
        };
        // A project without a name is identified by its directory, because names such as `deploy` repeat.
        if of_name.is_none()
            && naming.explicit.is_none()
            && !is_same_directory
            && let Some(other) =
                cluster.services(&group).find_map(|app| app.label(LABEL_WORKING_DIR))
            && cluster.apps_with_data().any(|app| app.starts_with(&format!("/{group}/")))
        {
            return Err(
                Refusal::OtherDirectory { group: group.clone(), directory: other.into() }.into()
            );
        }
        let mut spellings =
            [project.name(), Some(directory_name), naming.explicit].into_iter().flatten();
        Ok(Self {
            name: spellings.find(|name| ids::part(name) == group).unwrap_or(&group).into(),
            directory: Some(naming.directory.into()),
            working_dir: of_name.is_none().then(|| naming.directory.into()),
            // Deploying to the directory's group claims that group for the project named in the file.
            label: of_name.filter(|_| group == of_directory).unwrap_or(group.clone()),
            group,
        })
    }

    pub fn app_id(&self, service: &str) -> String {
        format!("/{}/{}", self.group, ids::part(service))
    }

    /// Returns whether the project's files were last deployed from another directory.
    pub fn has_moved(&self, cluster: &Cluster) -> bool {
        cluster.record(&self.group).is_some_and(|spec| spec.directory != self.directory)
    }

    /// Returns the project's mode, which changes only if one is `requested`.
    ///
    /// # Errors
    /// The change would leave data behind.
    pub fn local_paths(
        &self,
        cluster: &Cluster,
        requested: Option<LocalPaths>,
        default: LocalPaths,
    ) -> Result<LocalPaths, Refusal> {
        let copies = Vec::from_iter(self.copies(cluster));
        let services = || cluster.services(&self.group);
        let current = match cluster.record(&self.group) {
            Some(spec) => spec.local_paths,
            None if services().any(|app| app.label(LABEL_LOCAL_PATHS).is_some()) => {
                LocalPaths::Bind
            }
            // Binds would hide the data that these apps have.
            None if services().next().is_some() || !copies.is_empty() => LocalPaths::Copy,
            None => default,
        };
        match (requested, copies.first()) {
            (Some(LocalPaths::Bind), Some(first)) if current == LocalPaths::Copy => {
                Err(Refusal::HasCopies { all: copies.join(", "), first: first.to_string() })
            }
            (Some(LocalPaths::Copy), _)
                if services().any(|app| {
                    app.instances() != Some(0) && app.bound_paths().next().is_some()
                }) =>
            {
                Err(Refusal::BindsInUse)
            }
            _ => Ok(requested.unwrap_or(current)),
        }
    }

    /// Returns the node on which the project's paths are bound.
    ///
    /// # Errors
    /// The command does not run as root on that node.
    pub fn binding_node<'a>(
        &self,
        cluster: &Cluster,
        own_node: Option<&'a str>,
    ) -> Result<&'a str, Refusal> {
        let bound = cluster
            .services(&self.group)
            .filter(|app| app.bound_paths().next().is_some())
            .find_map(DeployedApp::pinned_node);
        let node = own_node.filter(|own| bound.is_none_or(|bound| bound == *own));
        let home = cluster.record(&self.group).and_then(|spec| spec.home.as_deref());
        node.ok_or_else(|| Refusal::BoundElsewhere(bound.or(home).unwrap_or("a node").into()))
    }

    /// Returns the names of the volumes that copy the project's local paths.
    pub(super) fn copies<'a>(&self, cluster: &'a Cluster) -> impl Iterator<Item = &'a str> {
        let own =
            cluster.volumes().filter(|volume| volume.copies_local_path && self.owns(&volume.scope));
        own.filter_map(|volume| volume.name.as_deref())
    }

    /// Returns whether a path is the project's group, or lies in it.
    pub(super) fn owns(&self, path: &str) -> bool {
        path.split('/').nth(1) == Some(&self.group)
    }
}

impl Cluster {
    fn directories<'a>(&'a self, group: &'a str) -> impl Iterator<Item = &'a str> {
        let recorded = self.record(group).and_then(|spec| spec.directory.as_deref());
        self.services(group).filter_map(|app| app.label(LABEL_WORKING_DIR)).chain(recorded)
    }

    /// Includes removed apps.
    fn apps_with_data(&self) -> impl Iterator<Item = &str> {
        let resident =
            self.deployed().filter(|app| app.has_persistent_volumes()).map(DeployedApp::id);
        self.volumes().flat_map(|volume| &volume.users).map(String::as_str).chain(resident)
    }

    fn group_for(
        &self,
        file: &[Value],
        project_name: Option<&str>,
        directory: &str,
        is_same_directory: bool,
        is_inactive: impl Fn(&str) -> bool,
    ) -> Result<String, Refusal> {
        let desired = images_by_service(file.iter().map(DeployedApp));
        let mut deployed = images_by_service(self.services(directory));
        deployed.retain(|service, _| !is_inactive(service));
        let shared = desired.keys().filter(|service| deployed.contains_key(*service)).count();
        let owner = |group| self.services(group).find_map(|app| app.label(LABEL_PROJECT));
        let has_data = |group: &str| {
            desired
                .keys()
                .map(|service| format!("/{group}/{service}"))
                .any(|id| self.apps_with_data().any(|app| app == id))
        };
        let name = project_name.unwrap_or(directory);
        if let Some(owner) = owner(name).filter(|owner| *owner != name) {
            return Err(Refusal::ForeignGroup { group: name.into(), owner: owner.into() });
        }
        let ambiguous = |other: &str| {
            Err(Refusal::OtherServices { group: directory.into(), other: other.into() })
        };
        if name == directory {
            let has_common_image =
                desired.iter().any(|(name, image)| deployed.get(name) == Some(image));
            let looks_different = shared > 0
                && (!has_common_image || (shared < desired.len() && shared * 2 <= deployed.len()));
            return if looks_different && !is_same_directory && has_data(directory) {
                ambiguous("NAME")
            } else {
                Ok(name.into())
            };
        }
        match owner(directory) {
            _ if owner(name).is_some() => Ok(name.into()),
            Some(owner) => Ok(if owner == name { directory } else { name }.into()),
            None if desired == deployed => Ok(directory.into()),
            None if shared > 0 || (has_data(directory) && !has_data(name)) => ambiguous(name),
            None => Ok(name.into()),
        }
    }
}

/// The images are named without their registry and tag.
fn images_by_service<'a>(
    apps: impl Iterator<Item = DeployedApp<'a>>,
) -> BTreeMap<&'a str, &'a str> {
    apps.map(|app| (app.group_and_name().1, ids::of_image(app.image()))).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{ExistingVolume, Storage};
    use serde_json::json;

    /// Builds the apps of a group from a string such as `web=nginx:1 db=postgres`.
    fn apps(group: &str, owner: Option<&str>, services: &str) -> Vec<Value> {
        let app = |(name, image)| {
            json!({"id": format!("/{group}/{name}"), "labels": {LABEL_PROJECT: owner},
                "container": {"docker": {"image": image}}})
        };
        services.split(' ').filter_map(|service| service.split_once('=')).map(app).collect()
    }

    #[test]
    fn a_file_is_deployed_to_the_group_of_its_own_project() {
        let photos = "web=immich:1 db=postgres:15";
        for (owner, deployed, project_name, file, group) in [
            (None, photos, Some("photos"), "web=immich:2 db=postgres:15", Some("docker")),
            (None, photos, Some("papers"), "db=postgres", None),
            (None, photos, Some("papers"), "web=paperless db=postgres", None),
            (None, photos, Some("papers"), "ocr=tika", Some("papers")),
            (None, "", Some("photos"), photos, None),
            (Some("photos"), photos, Some("photos"), "other=image", Some("docker")),
            (Some("photos"), photos, Some("papers"), photos, Some("papers")),
            (Some("photos"), photos, None, photos, None),
            (Some("docker"), photos, None, "db=postgres", Some("docker")),
            (Some("docker"), photos, None, "web=other db=postgres cache=redis", Some("docker")),
            (Some("docker"), photos, None, "web=wordpress db=mysql", None),
            (Some("docker"), photos, None, "ocr=paperless db=postgres", None),
        ] {
            let volumes =
                vec![ExistingVolume { users: vec!["/docker/db".into()], ..<_>::default() }];
            let cluster = Cluster {
                apps: apps("docker", owner, deployed),
                storage: Storage { volumes, ..<_>::default() },
                ..<_>::default()
            };
            let found = cluster.group_for(
                &apps("docker", None, file),
                project_name,
                "docker",
                false,
                |_| false,
            );
            assert_eq!(
                found.ok().as_deref(),
                group,
                "{owner:?} {deployed}, then {project_name:?} {file}"
            );
        }
    }
}
