//! Finds the group that a project is deployed to, and its mode for local paths.

use crate::cluster::Cluster;
use crate::definition::Definition;
use crate::error::{Refusal, TranslateError};
use crate::load::Project;
use crate::syntax::ids;
use bramble_core::model::{LABEL_LOCAL_PATHS, LABEL_PROJECT, LABEL_WORKING_DIR, LocalPaths};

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
    /// Whether the user has named the files. Otherwise they were found in or above the current directory.
    pub names_files: bool,
    /// Whether the files replace the project of their name even if they may belong to another.
    pub force: bool,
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
        let files = Files { services: crate::services(project, &of_directory)?, project, naming };
        let group = match (naming.explicit, &of_name) {
            (Some(name), _) => ids::part(name),
            (None, Some(name)) => files.group_for(name, &of_directory, cluster)?,
            (None, None) => of_directory.clone(),
        };
        let is_named = naming.explicit.is_some() || of_name.is_some();
        if naming.explicit.is_none()
            && let Some(owner) = cluster.owner(&group)
            && owner != of_name.as_ref().unwrap_or(&group)
            && owner != group
        {
            return Err(Refusal::ForeignGroup { group: group.clone(), owner: owner.into() }.into());
        }
        let is_forced = naming.force && is_named;
        if !is_forced && cluster.has_data(&group) && !files.belong_to(&group, is_named, cluster) {
            let directory = cluster.directories(&group).next().map(String::from);
            return Err(match directory {
                Some(directory) if !is_named => Refusal::OtherDirectory { group, directory },
                _ => Refusal::OtherServices { group },
            }
            .into());
        }
        if !is_forced
            && naming.explicit.is_some()
            && !naming.names_files
            && files.are_foreign_to(&group, cluster)
        {
            return Err(Refusal::OtherFiles { group, directory: naming.directory.into() }.into());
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

    /// Returns the identity for files that stand in for the directory in which the project is bound.
    #[must_use]
    pub fn without_directory(self, cluster: &Cluster) -> Self {
        Self::named(&self.group, cluster)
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
                    app.instances != Some(0)
                        && app.writes_bound_paths()
                        && !cluster.paused.contains(&app.id)
                }) =>
            {
                Err(Refusal::BindsInUse)
            }
            _ => Ok(requested.unwrap_or(current)),
        }
    }

    /// Returns the node on which the project's paths are bound, if they are.
    pub fn binding_node<'a>(&'a self, cluster: &'a Cluster) -> Option<&'a str> {
        let bound = cluster.services(&self.group).filter(|app| app.bound_paths().next().is_some());
        bound.filter_map(Definition::pinned_node).next()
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

    /// Returns the project whose label the apps of a group have.
    fn owner<'a>(&'a self, group: &'a str) -> Option<&'a str> {
        self.services(group).find_map(|app| app.label(LABEL_PROJECT))
    }

    /// Includes the volumes of removed apps.
    fn has_data(&self, group: &str) -> bool {
        let prefix = format!("/{group}/");
        self.volumes().flat_map(|volume| &volume.users).any(|app| app.starts_with(&prefix))
            || self.services(group).any(Definition::writes_data)
    }
}

/// The files of a directory.
struct Files<'a> {
    project: &'a Project,
    services: Vec<Definition>,
    naming: Naming<'a>,
}

impl Files<'_> {
    /// The one rule: files are a project's if they come from its directory, or if they name it and have most of its
    /// services. A project without a known directory is named by any directory with its name.
    fn belong_to(&self, group: &str, is_named: bool, cluster: &Cluster) -> bool {
        let directories = Vec::from_iter(cluster.directories(group));
        directories.contains(&self.naming.directory)
            || ((is_named || directories.is_empty()) && self.have_most_services_of(group, cluster))
    }

    /// Returns whether files that the user has not named may be another project's. Checkouts of one repository
    /// have the same directory name.
    fn are_foreign_to(&self, group: &str, cluster: &Cluster) -> bool {
        let Naming { directory, directory_name, .. } = self.naming;
        let own = Vec::from_iter(cluster.directories(group));
        let is_checkout = |path: &&str| {
            *path == directory || path.rsplit(['/', '\\']).next() == Some(directory_name)
        };
        let names_group = self.project.name().is_some_and(|name| ids::part(name) == group);
        let mut projects = cluster.projects.projects.values();
        !(own.is_empty() || names_group || own.iter().any(is_checkout))
            && (projects.any(|other| other.spec.directory.as_deref() == Some(directory))
                || !self.have_most_services_of(group, cluster))
    }

    /// Images are compared without their registry and tag. A project that is down has only the names of its services.
    fn have_most_services_of(&self, group: &str, cluster: &Cluster) -> bool {
        let deployed = cluster.services(group).map(|app| (app.group_and_name().1, Some(app)));
        let mut known = Vec::from_iter(deployed);
        if known.is_empty() {
            let recorded = cluster.record(group).into_iter().flat_map(|spec| spec.services.keys());
            known.extend(recorded.filter_map(|id| Some((id.segments().next_back()?, None))));
        }
        known.retain(|(name, _)| !self.project.is_inactive(name));
        let is_shared = |(name, app): &&(&str, Option<&Definition>)| {
            self.services.iter().any(|own| {
                let has_image = |app: &Definition| {
                    app.label(super::LABEL_IMAGE).is_some()
                        || ids::of_image(app.image()) == ids::of_image(own.image())
                };
                own.group_and_name().1 == *name && app.is_none_or(has_image)
            })
        };
        known.is_empty() || known.iter().filter(is_shared).count() * 2 > known.len()
    }

    /// The first releases ignored `name`, so their projects keep the group of their directory.
    fn group_for(&self, name: &str, directory: &str, cluster: &Cluster) -> Result<String, Refusal> {
        let is_deployed = cluster.services(directory).next().is_some();
        let stays = match cluster.owner(directory) {
            _ if name == directory || cluster.owner(name).is_some() => false,
            Some(owner) => owner == name,
            None if is_deployed && self.belong_to(directory, true, cluster) => true,
            None if cluster.has_data(directory)
                && !cluster.has_data(name)
                && cluster.record(directory).is_none() =>
            {
                return Err(Refusal::OtherServices { group: directory.into() });
            }
            None => false,
        };
        Ok(if stays { directory } else { name }.into())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{ExistingVolume, Storage};

    /// Builds the apps of a group from a string such as `web=nginx:1 db=postgres`.
    fn apps(group: &str, owner: Option<&str>, services: &str) -> Vec<Definition> {
        let app = |(name, image): (&str, &str)| {
            let mut app = Definition { id: format!("/{group}/{name}"), ..Definition::default() };
            app.labels.extend(owner.map(|owner| (LABEL_PROJECT.into(), owner.into())));
            app.container.docker.image = image.into();
            app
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
            (None, photos, Some("papers"), "ocr=tika", None),
            (None, "", Some("photos"), photos, None),
            (Some("photos"), photos, Some("photos"), "other=image", None),
            (Some("photos"), photos, Some("papers"), photos, Some("papers")),
            (Some("photos"), photos, None, photos, None),
            (Some("docker"), photos, None, "web=immich db=postgres cache=redis", Some("docker")),
            (Some("docker"), photos, None, "web=other db=postgres", None),
            (Some("docker"), photos, Some("docker"), "web=wordpress db=mysql", None),
            (Some("docker"), photos, None, "ocr=paperless db=postgres", None),
        ] {
            let volumes =
                vec![ExistingVolume { users: vec!["/docker/db".into()], ..<_>::default() }];
            let cluster = Cluster {
                apps: apps("docker", owner, deployed),
                storage: Storage { volumes, ..<_>::default() },
                ..<_>::default()
            };
            let services = file.split(' ').filter_map(|service| service.split_once('='));
            let services =
                services.map(|(name, image)| format!("  {name}: {{image: '{image}'}}\n"));
            let name = project_name.map(|name| format!("name: {name}\n")).unwrap_or_default();
            let text = format!("{name}services:\n{}", String::from_iter(services));
            let project = Project::load(crate::Sources::of(&[("", &text)])).unwrap();
            let naming = Naming {
                explicit: None,
                directory: "/a/docker",
                directory_name: "docker",
                names_files: false,
                force: false,
            };
            let found = Identity::of_files(&project, naming, &cluster).map(|it| it.group);
            assert_eq!(
                found.ok().as_deref(),
                group,
                "{owner:?} {deployed}, then {project_name:?} {file}"
            );
        }
    }
}
