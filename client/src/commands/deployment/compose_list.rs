//! `compose ls`: the projects that have services or a record in the cluster.

use crate::api::Client;
use crate::output::{escape_line, print, print_json};
use crate::table::Table;
use anyhow::Result;
use bramble_core::model::{LABEL_PROJECT, LABEL_WORKING_DIR};
use bramble_protocol::native::ProjectView;
use serde::Serialize;
use std::collections::BTreeMap;

#[derive(Default, Serialize)]
struct Project<'a> {
    name: &'a str,
    services: u64,
    instances: u64,
    running: u64,
    directory: Option<&'a String>,
    home: Option<&'a String>,
}

pub(super) async fn run(client: &Client, json: bool, all: bool, quiet: bool) -> Result<u8> {
    let apps = client.apps_with_counts().await?.parse()?.apps;
    let records = super::facts::projects(client).await?.projects;
    let mut projects =
        BTreeMap::from_iter(records.iter().map(|(group, ProjectView { spec, .. })| {
            (
                group.as_str(),
                Project {
                    name: &spec.name,
                    directory: spec.directory.as_ref(),
                    home: spec.home.as_ref(),
                    ..<_>::default()
                },
            )
        }));
    for app in &apps {
        let Some(name) = app.labels.get(LABEL_PROJECT) else { continue };
        let project = projects
            .entry(app.id.split('/').nth(1).unwrap_or(name))
            .or_insert(Project { name, ..<_>::default() });
        project.services += 1;
        project.instances += app.instances;
        project.running += app.tasks_running;
        project.directory = project.directory.or(app.labels.get(LABEL_WORKING_DIR));
    }
    let projects =
        Vec::from_iter(projects.into_values().filter(|project| all || project.instances > 0));
    if quiet {
        return print(&String::from_iter(
            projects.iter().map(|project| escape_line(project.name) + "\n"),
        ))
        .map(|()| 0);
    }
    if json {
        return print_json(&serde_json::to_value(projects)?).map(|()| 0);
    }
    let mut table = Table::new(&["NAME", "SERVICES", "RUNNING", "HOME", "DIRECTORY"]);
    for Project { name, services, instances, running, directory, home } in projects {
        table.row(vec![
            name.into(),
            services.to_string(),
            format!("{running}/{instances}"),
            home.cloned().unwrap_or("-".into()),
            directory.cloned().unwrap_or_default(),
        ]);
    }
    table.print().map(|()| 0)
}
