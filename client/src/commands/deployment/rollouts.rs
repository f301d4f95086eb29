//! `promote` and `withdraw` for canary and blue/green deployments.

use crate::api::Client;
use crate::commands::args::GlobalArgs;
use crate::commands::wait::{self, WaitArgs};
use anyhow::{Result, bail};
use bramble_protocol::native::{DeploymentView, RolloutView};
use bramble_protocol::operations as op;
use clap::Args;

#[derive(Args, Debug)]
pub struct DecisionArgs {
    /// App ID (the leading slash is optional) or deployment ID
    #[arg(value_name = "APP|ID")]
    name: String,
    #[command(flatten)]
    wait: WaitArgs,
}

pub async fn promote(client: &Client, global: &GlobalArgs, args: DecisionArgs) -> Result<u8> {
    send_decision(client, global, args, Decision::Promote).await
}

pub async fn withdraw(client: &Client, global: &GlobalArgs, args: DecisionArgs) -> Result<u8> {
    send_decision(client, global, args, Decision::Withdraw).await
}

enum Decision {
    Promote,
    Withdraw,
}

async fn send_decision(
    client: &Client,
    global: &GlobalArgs,
    args: DecisionArgs,
    decision: Decision,
) -> Result<u8> {
    let all = client.call(op::ListDeployments::new()).await?.parse()?;
    let deployment = find_deployment(&all, &args.name)?;
    let (verb, route): (_, op::Route) = match decision {
        Decision::Promote => {
            check_promotable(deployment, &args.name)?;
            ("promoting", op::PromoteDeployment::new(&deployment.id).into())
        }
        Decision::Withdraw => ("withdrawing", op::WithdrawDeployment::new(&deployment.id).into()),
    };
    let response = client.marathon(route, None).await?;
    let apps: Vec<&str> = deployment.apps.iter().map(|app| app.app.as_str()).collect();
    wait::report(
        client,
        global,
        &response,
        &apps,
        &args.wait,
        &format!("{verb} {}", apps.join(", ")),
    )
    .await
}

/// Finds the deployment whose ID is `name`, or else the deployment that changes the app `name`.
pub fn find_deployment<'a>(all: &'a [DeploymentView], name: &str) -> Result<&'a DeploymentView> {
    let changes_app = |deployment: &&DeploymentView| {
        deployment.apps.iter().any(|app| app.app.trim_matches('/') == name.trim_matches('/'))
    };
    let matched = all.iter().find(|d| d.id == name).or_else(|| all.iter().find(changes_app));
    match matched {
        Some(deployment) => Ok(deployment),
        None => bail!("no deployment of {name} is in progress"),
    }
}

/// Refuses to promote an app that is not awaiting promotion, even if another app in its deployment
/// is.
fn check_promotable(deployment: &DeploymentView, name: &str) -> Result<()> {
    let matches_name = |app: &&RolloutView| app.app.trim_matches('/') == name.trim_matches('/');
    match deployment.apps.iter().find(matches_name) {
        Some(app) if !app.phase.ends_with("-waiting") => {
            bail!("{} is not waiting for promotion: its phase is {}", app.app, app.phase)
        }
        _ => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    use bramble_protocol::native::InstanceSetView;

    fn view(id: &str, app: &str, phase: &str) -> DeploymentView {
        let set = |desired, ready| InstanceSetView {
            version: None,
            wanted: desired,
            instances: 9,
            ready,
            live: true,
        };
        DeploymentView {
            id: id.into(),
            version: String::new(),
            current_step: 1,
            total_steps: 1,
            waiting: phase.ends_with("waiting"),
            undoes: None,
            apps: vec![RolloutView {
                app: app.into(),
                phase: phase.into(),
                old: set(9, 8),
                new: set(1, 1),
                stopping: 0,
                deadline: None,
            }],
        }
    }

    #[test]
    fn finds_deployment_by_app_or_id() {
        let all = [view("d1", "/a", "canary"), view("d2", "/g/b", "rolling")];
        for (name, id) in [("a", "d1"), ("/a", "d1"), ("/g/b/", "d2"), ("d2", "d2")] {
            assert_eq!(find_deployment(&all, name).map(|d| d.id.as_str()).ok(), Some(id), "{name}");
        }
        let error = find_deployment(&all, "b").expect_err("there is none").to_string();
        assert_eq!(error, "no deployment of b is in progress");
    }

    #[test]
    fn an_app_is_promoted_only_while_it_waits() {
        for (phase, name, allowed) in [
            ("canary-waiting", "a", true),
            ("pending", "/a", false),
            ("pending", "d", true),
            ("green-waiting", "/a/", true),
        ] {
            let deployment = view("d", "/a", phase);
            assert_eq!(check_promotable(&deployment, name).is_ok(), allowed, "{phase} {name}");
        }
    }

    #[test]
    fn only_waiting_deployments_prompt_for_promotion() {
        assert_eq!(view("d", "/a", "canary").promotion_prompts(), [""; 0]);
        let lines = view("d", "/g/a", "canary-waiting").promotion_prompts();
        assert_eq!(
            lines,
            ["/g/a: canary awaiting promotion, 1/1 new and 8/9 old instances ready. Run \
                 `bramble deployment promote g/a` to continue or `bramble deployment withdraw g/a` to roll back"]
        );
        assert!(
            view("d", "/a", "green-waiting").promotion_prompts()[0]
                .contains("blue/green deployment awaiting promotion")
        );
    }
}
