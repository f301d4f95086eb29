//! `compose ls`: the projects that have services in the cluster.

use crate::api::Client;
use crate::commands::args::GlobalArgs;
use crate::output::print_json;
use crate::table::Table;
use anyhow::Result;
use bramble_core::model::{LABEL_PROJECT, LABEL_WORKING_DIR};
use serde::Serialize;
use std::collections::BTreeMap;

#[derive(Default, Serialize)]
struct Project<'a> {
    name: &'a str,
    services: u64,
    instances: u64,
    running: u64,
    directory: Option<&'a String>,
}

pub(super) async fn run(client: &Client, global: &GlobalArgs, all: bool) -> Result<u8> {
    let apps = client.apps_with_counts().await?.parse()?.apps;
    let mut projects = BTreeMap::new();
    for app in &apps {
        let Some(name) = app.labels.get(LABEL_PROJECT) else { continue };
        let project = projects.entry(name).or_insert(Project { name, ..<_>::default() });
        project.services += 1;
        project.instances += app.instances;
        project.running += app.tasks_running;
        project.directory = project.directory.or(app.labels.get(LABEL_WORKING_DIR));
    }
    let projects =
        Vec::from_iter(projects.into_values().filter(|project| all || project.instances > 0));
    if global.json {
        return print_json(&serde_json::to_value(projects)?).map(|()| 0);
    }
    let mut table = Table::new(&["NAME", "SERVICES", "RUNNING", "DIRECTORY"]);
    for Project { name, services, instances, running, directory } in projects {
        table.row(vec![
            name.into(),
            services.to_string(),
            format!("{running}/{instances}"),
            directory.cloned().unwrap_or_default(),
        ]);
    }
    table.print().map(|()| 0)
}
