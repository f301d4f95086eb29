//! `deployments`: lists and cancels deployments in progress.

use super::rollouts;
use crate::api::Client;
use crate::commands::args::{GlobalArgs, Names};
use crate::commands::listings::{self, Kind};
use crate::output::{print, print_json};
use crate::table::Table;
use anyhow::Result;
use bramble_protocol::native::DeploymentView;
use bramble_protocol::operations as op;
use clap::{Args, Subcommand};

#[derive(Subcommand, Debug)]
pub enum DeploymentsCommand {
    /// List deployments in progress
    Ls,
    /// Print the JSON of deployments
    Inspect(Names),
    /// Promote a canary or blue/green deployment
    Promote(super::rollouts::DecisionArgs),
    /// Abort a canary or blue/green deployment
    ///
    /// The old version keeps running.
    Withdraw(super::rollouts::DecisionArgs),
    /// Cancel a deployment and roll back its changes
    Rm(RemoveArgs),
}

#[derive(Args, Debug)]
pub struct RemoveArgs {
    /// Deployment ID, or the ID of one of its apps
    #[arg(value_name = "ID|APP", value_parser = crate::commands::args::name)]
    name: String,
    /// Cancel without rolling back
    #[arg(long)]
    force: bool,
}

pub async fn run(client: &Client, global: &GlobalArgs, command: DeploymentsCommand) -> Result<u8> {
    match command {
        DeploymentsCommand::Inspect(args) => {
            listings::inspect(client, Kind::Deployment, &args).await
        }
        DeploymentsCommand::Ls => list(client, global).await,
        DeploymentsCommand::Promote(args) => super::rollouts::promote(client, global, args).await,
        DeploymentsCommand::Withdraw(args) => super::rollouts::withdraw(client, global, args).await,
        DeploymentsCommand::Rm(args) => remove(client, global, args).await,
    }
}

async fn list(client: &Client, global: &GlobalArgs) -> Result<u8> {
    let all = client.call(op::ListDeployments::new()).await?.parse()?;
    if global.json {
        print_json(&serde_json::to_value(&all)?)?;
        return Ok(0);
    }
    print(&table(&all).render())?;
    Ok(0)
}

fn table(all: &[DeploymentView]) -> Table {
    let mut table = Table::new(&["DEPLOYMENT", "STEP", "APP", "PHASE", "NEW", "OLD"]);
    for deployment in all {
        let step = format!("{}/{}", deployment.current_step, deployment.total_steps);
        for app in &deployment.apps {
            table.row(vec![
                deployment.id.clone(),
                step.clone(),
                app.app.clone(),
                app.phase.clone(),
                format!("{}/{} ready", app.new.ready, app.new.wanted),
                format!("{}/{} ready", app.old.ready, app.old.instances),
            ]);
        }
    }
    table
}

async fn remove(client: &Client, global: &GlobalArgs, args: RemoveArgs) -> Result<u8> {
    let all = client.call(op::ListDeployments::new()).await?.parse()?;
    let id = rollouts::find_deployment(&all, &args.name)?.id.clone();
    let response = client.cancel_deployment(&id, args.force).await?;
    if global.json {
        print_json(&response.json)?;
    } else if args.force {
        print(&format!("deployment {id} canceled without rollback\n"))?;
    } else {
        let rollback_id = response.parse()?.deployment_id;
        print(&format!("deployment {id} is being rolled back by {rollback_id}\n"))?;
    }
    Ok(0)
}
