//! Shows a remedy's operations as buttons. Each leads to the page that has the operation's ordinary control, and names
//! that control in the URL's fragment, which `controls.js` reads.

use crate::context::Request;
use crate::links;
use crate::reasons::untranslated;
use crate::texts::Language;
use bramble_core::model::{AppId, DataItem, Role, State};
use bramble_core::remedy::{Operation, Remedy, RemedyStep};
use bramble_protocol::native::ItemRestore;
use bramble_protocol::operations::{self as op, Route};
use bramble_protocol::settings::{self, Scope};
use maud::{Markup, html};
use serde_json::{Value, json};

const NODES: &str = "/ui/machines";
const SETTINGS: &str = "/ui/settings";
const VOLUMES: &str = "/ui/volumes";

struct Control {
    label: String,
    url: String,
    needs_admin: bool,
}

impl Control {
    fn page(label: &str, url: impl Into<String>) -> Self {
        Self { label: label.into(), url: url.into(), needs_admin: false }
    }

    fn with(self, fragment: Value) -> Self {
        Self { url: format!("{}#{}", self.url, links::encode(&fragment.to_string())), ..self }
    }

    fn dialog(self, id: &str, values: Value) -> Self {
        self.with(json!({"open": id, "values": values}))
    }

    /// `body` tells apart the actions that have the same route.
    fn action(self, route: impl Into<Route>, body: Value) -> Self {
        let route = route.into();
        self.with(json!({"method": route.method().as_str(), "path": route.uri, "body": body}))
    }

    fn for_admin(self) -> Self {
        Self { needs_admin: true, ..self }
    }
}

/// Returns the URL of a page that opens one of its dialogs.
pub(crate) fn dialog_url(page: String, id: &str) -> String {
    Control::page("", page).dialog(id, json!({})).url
}

/// Renders the steps in order. An operation that the user cannot perform here is shown as a command.
pub(crate) fn steps(request: Request<'_>, state: &State, remedy: &Remedy) -> Markup {
    html! { @for step in remedy.steps() { span.step {
        @match step {
            RemedyStep::Edit { advice } | RemedyStep::Outside { advice } => (untranslated(advice)),
            RemedyStep::Run { purpose, operation } => {
                @if !purpose.is_empty() { (untranslated(purpose)) ": " }
                @match permitted(request, state, operation) {
                    Some(control) => (button(&control, operation)),
                    None => code { (operation) },
                }
            }
        }
    } } }
}

/// Renders only the buttons, for a problem that is explained in other words.
pub(crate) fn buttons(request: Request<'_>, state: &State, remedy: &Remedy) -> Markup {
    let operations = remedy.operations().filter(|operation| !is_diagnosis(operation));
    let all =
        Vec::from_iter(operations.filter_map(|it| Some((permitted(request, state, it)?, it))));
    html! { @if !all.is_empty() { span.step { @for (control, operation) in &all { (button(control, operation)) " " } } } }
}

/// Returns whether one of a remedy's buttons only opens this page.
pub(crate) fn opens(request: Request<'_>, state: &State, remedy: &Remedy, url: &str) -> bool {
    let operations = remedy.operations().filter(|it| !is_diagnosis(it));
    operations.filter_map(|it| permitted(request, state, it)).any(|control| control.url == url)
}

fn is_diagnosis(operation: &Operation) -> bool {
    matches!(operation, Operation::Why { .. } | Operation::Doctor)
}

fn button(control: &Control, operation: &Operation) -> Markup {
    html! { a.button.remedy href=(control.url) title=(operation) { (control.label) } }
}

fn permitted(request: Request<'_>, state: &State, operation: &Operation) -> Option<Control> {
    control(request.language, state, operation)
        .filter(|control| !control.needs_admin || request.may(Role::Admin, "/"))
}

fn control(t: Language, state: &State, operation: &Operation) -> Option<Control> {
    use Operation as O;
    let id = |app: &str| AppId::new(format!("/{}", app.trim_start_matches('/')));
    let app = |label, name: &str| Control::page(label, links::app_url(id(name).as_str()));
    let tab = |label, name: &str, tab| {
        Control::page(label, links::with_query(links::app_url(id(name).as_str()), [("tab", tab)]))
    };
    let put_app = |name: &str| op::PutApp::new(id(name).as_str());
    let deployment =
        |name: &str| Some(state.deployments_touching(&id(name)).next()?.id.to_string());
    let job = |label, name: &str| Control::page(label, links::job_url(name));
    let volume = |label, name: &str| {
        let (id, record) = state.find_volume(name)?;
        Some((Control::page(label, links::volume_url(&record.name)), id.to_string()))
    };
    let node = |label, name: &str| {
        let agent = state.agents.values().find(|it| it.name == name || it.id.as_str() == name)?;
        Some((
            Control::page(label, links::node_url(agent.id.as_str())).for_admin(),
            agent.id.to_string(),
        ))
    };
    let node_id = |name: &Option<String>| Some(node("", name.as_ref()?)?.1);
    let settings = |label| Control::page(label, SETTINGS).for_admin();
    let restore = |item: &DataItem| {
        let body = json!(ItemRestore { item: item.clone(), backup: None });
        Control::page(t.restore_item(), VOLUMES).for_admin().action(op::RestoreItem::new(), body)
    };
    let none = Value::Null;
    Some(match operation {
        O::Doctor => Control::page(t.attention(), "/ui/alerts"),
        O::Top => Control::page(t.nodes(), NODES),
        O::Why { app: name } if state.apps.contains_key(&id(name)) => app(t.view_app(), name),
        O::Why { app: name } => job(t.view_job(), name),
        O::Logs { target, .. } => tab(t.view_logs(), target, "logs"),
        O::Events { node } => {
            Control::page(t.events(), links::with_query("/ui/events".into(), [("node", &**node)]))
        }

        O::Start { app: name } => {
            let body = json!({"instances": state.apps.get(&id(name))?.last_count()});
            app(t.resume(), name).action(put_app(name), body)
        }
        O::Stop { app: name } => {
            app(t.suspend(), name).action(put_app(name), json!({"instances": 0}))
        }
        O::Restart { app: name } => {
            app(t.restart(), name).action(op::RestartApp::new(id(name).as_str()), none)
        }
        O::Scale { app: name, instances } => {
            app(t.scale(), name).dialog("scale", json!({"instances": instances}))
        }
        O::Remove { app: name, group: false } => {
            app(t.delete(), name).action(op::RemoveApp::new(id(name).as_str()), none)
        }
        O::Remove { .. } | O::ListProjects => Control::page(t.apps(), "/ui/apps"),
        O::Shell { app: name } => app(t.view_app(), name),
        O::UpdateApp { app: name } => app(t.update_image(), name)
            .action(op::UpdateAppImages::new(id(name).as_str()).pull(true), none),
        O::AppVersions { app: name } | O::RollBackApp { app: name, version: None, .. } => {
            tab(t.versions(), name, "versions")
        }
        O::RollBackApp { app: name, version: Some(version), .. } => {
            tab(t.roll_back(), name, "versions").action(put_app(name), json!({"version": version}))
        }
        O::Promote { app: name } => {
            app(t.promote(), name).action(op::PromoteDeployment::new(&deployment(name)?), none)
        }
        O::Withdraw { app: name } => {
            app(t.withdraw(), name).action(op::WithdrawDeployment::new(&deployment(name)?), none)
        }

        O::RunJob { job: name } => job(t.run_now(), name).action(op::StartRun::new(name), none),
        O::RemoveJob { job: name } => job(t.delete(), name).action(op::RemoveJob::new(name), none),
        O::JobLogs { job: name, .. } | O::JobHistory { job: name } => job(t.view_job(), name),

        O::ProjectDown { project } => app(t.remove_services(), project),
        O::ForgetProject { project } => {
            app(t.delete(), project).action(op::RemoveProject::new(project), none)
        }
        O::ProjectHistory { project } => tab(t.revisions(), project, "revisions"),
        O::Protect { name } => app(t.protect(), name).dialog("protect", json!({})),

        O::ListVolumes | O::RestoreVolume | O::RestoreNode { .. } => {
            Control::page(t.volumes(), VOLUMES)
        }
        O::MoveVolume { volume: None, .. } | O::RemoveVolume { volume: None, .. } => {
            Control::page(t.volumes(), VOLUMES)
        }
        O::InspectVolume { volume: name } | O::ListSnapshots { volume: name } => {
            volume(t.view_volume(), name)?.0
        }
        O::CreateVolume { volume, options } if !options.contains_key("from") => {
            let mut values = json!(options);
            values["name"] = json!(volume);
            Control::page(t.create_volume(), VOLUMES).dialog("volume", values)
        }
        O::UpdateVolume { volume: name, options } => {
            volume(t.change_replication(), name)?.0.dialog("replication", json!(options))
        }
        O::ProtectVolume { volume: name } => volume(t.protect(), name)?
            .0
            .dialog("replication", json!({"copies": "2", "failover": "auto"})),
        O::MoveVolume { volume: Some(name), node } => {
            volume(t.move_volume(), name)?.0.dialog("move", json!({"node": node_id(node)}))
        }
        O::FailOver { volume: name, node, .. } => {
            volume(t.fail_over(), name)?.0.dialog("failover", json!({"node": node_id(node)}))
        }
        O::RollBackVolume { volume: name, snapshot } => {
            let (page, id) = volume(t.roll_back(), name)?;
            page.action(op::RollBackVolume::new(&id), json!({"snapshot": snapshot}))
        }
        O::ExportVolume { volume: name, snapshot } => {
            let export = op::ExportVolume::new(&volume("", name)?.1).snapshot(snapshot.as_deref());
            Control::page(t.export(), links::api(export))
        }
        O::RemoveVolume { volume: Some(name), force } => {
            let (page, id) = volume(t.delete(), name)
                .unwrap_or((Control::page(t.delete(), VOLUMES), name.clone()));
            page.action(op::RemoveVolume::new(&id).force(*force), none)
        }
        O::RemoveSnapshot { volume: name, snapshot } => {
            let (page, id) = volume(t.delete(), name)?;
            page.action(op::RemoveSnapshot::new(&id, snapshot), none)
        }

        O::Drain { node: name, move_volumes, .. } => {
            let (page, id) =
                node(if *move_volumes { t.drain_with_volumes() } else { t.drain() }, name)?;
            page.action(op::DrainAgent::new(&id).move_volumes(*move_volumes), none)
        }
        O::Undrain { node: name } => {
            let (page, id) = node(t.undrain(), name)?;
            page.action(op::UndrainAgent::new(&id), none)
        }
        O::RemoveNode { node: name, force } => {
            let (page, id) = node(t.remove_node(), name)?;
            page.action(op::RemoveNode::new(&id).force(*force), none)
        }
        O::ReplaceNode { node: name, successor } => {
            let (page, id) = node(t.replace_node(), name)?;
            page.dialog(&format!("replace-{id}"), json!({"node": node_id(successor)}))
        }
        O::ListDisks { node: name } | O::ShutDown { node: name } => node(t.view_node(), name)?.0,
        O::ListMasters => Control::page(t.masters(), SETTINGS),
        O::CheckNetwork => Control::page(t.networks(), "/ui/networks"),
        O::Recover => Control::page(t.recover(), "/ui/recover").for_admin(),

        O::BackupStatus => settings(t.scheduled_backups()),
        O::ScheduleBackups => settings(t.schedule_backups()).dialog("backups", json!({})),
        O::ChangeBackupContents { host_directories, exclude } => {
            let lines = |list: &[String]| (!list.is_empty()).then(|| list.join("\n"));
            let values =
                json!({"hostDirectories": lines(host_directories), "exclude": lines(exclude)});
            settings(t.backup_contents()).dialog("backup-contents", values)
        }
        O::UnscheduleBackups => settings(t.delete()).action(op::RemoveBackupSchedule::new(), none),
        O::ResumeBackups => {
            settings(t.resume()).action(op::ChangeBackupSchedule::new(), json!({"paused": false}))
        }
        O::ConfirmRestore => settings(t.confirm_restore()).action(op::ConfirmRestore::new(), none),
        O::RunBackup => settings(t.run_now()).action(op::RequestBackup::new(), none),
        O::VerifyBackups => settings(t.verify_backups()).action(op::VerifyBackups::new(), none),
        O::RestoreItem { item, directory: None } => restore(item),
        O::SkipData { item } => Control::page(t.give_up(), VOLUMES)
            .for_admin()
            .action(op::SkipRestore::new().item(&item.to_string()), none),

        O::Set { values, node } => {
            let (name, _) = values.first_key_value()?;
            let setting = settings::of_cluster().find(|setting| setting.name == name)?;
            if setting.scope == Scope::EachNode {
                let node = node.as_deref().unwrap_or_default();
                settings(t.node_settings())
                    .with(json!({"open": "node-settings", "of": {"node": node}, "values": values}))
            } else {
                Control { label: name.clone(), ..settings("") }
                    .dialog(&format!("setting-{name}"), json!(values))
            }
        }
        O::SetWeight { role: Some(role) } | O::SetQuota { role } => {
            Control::page(t.change_role(), "/ui/frameworks")
                .for_admin()
                .with(json!({"open": "share", "of": {"role": role}, "values": {}}))
        }
        O::SetWeight { role: None } | O::RemoveFramework => {
            Control::page(t.frameworks(), "/ui/frameworks")
        }
        O::CreateSecret { secret, .. } => {
            Control::page(t.add_secret(), "/ui/secrets").dialog("secret", json!({"name": secret}))
        }
        O::RemoveSecret { secret } => {
            Control::page(t.delete(), "/ui/secrets").action(op::RemoveSecret::new(secret), none)
        }
        O::CreateNetwork { network, internal } => Control::page(t.create_network(), "/ui/networks")
            .dialog("network", json!({"name": network, "internal": internal})),
        O::LoadImage => Control::page(t.load_image(), "/ui/images"),
        O::RemoveImage { image, .. } => {
            Control::page(t.remove(), "/ui/images").action(op::RemoveImage::new(image), none)
        }
        O::PruneImages => {
            Control::page(t.prune_images(), "/ui/images").action(op::PruneImages::new(), none)
        }
        O::ListRegistries => settings(t.registries()),
        O::SetDate => Control::page(t.set_date(), "/ui/machines")
            .action(op::SetDate::new(), json!({"date": "{now}"})),
        O::TestNotification => {
            settings(t.test_notifications()).action(op::TestNotifications::new(), none)
        }

        O::CreateUser => settings(t.add_user()).dialog("user", json!({})),
        O::ListGrants => settings(t.grants()),
        O::SetPassword { user } => {
            settings(t.reset_password()).dialog("reset", json!({"name": user}))
        }
        O::CreateAgentToken => {
            Control::page(t.restricted_agent(), NODES).for_admin().dialog("agent-token", json!({}))
        }
        O::RotateJoinToken => {
            Control::page(t.add_node(), NODES).for_admin().dialog("join", json!({}))
        }
        O::RemoveToken { user, token, derived } => {
            settings(t.revoke()).action(op::RevokeToken::new(user, token).derived(*derived), none)
        }
        O::Grant { group, grants } => settings(t.add_grant())
            .dialog("grant", json!({"group": group, "add": grants.join("\n")})),

        // These need the user's files, or a shell on the node.
        O::CopyOut { .. }
        | O::ProjectUp
        | O::StopProject
        | O::SaveProject { .. }
        | O::CopyFromProject { .. }
        | O::ProtectProject
        | O::CreateVolume { .. }
        | O::ImportVolume { .. }
        | O::RestoreState
        | O::RestoreItem { .. }
        | O::RestoreItemFromDirectory { .. }
        | O::StopNode
        | O::CheckKernel
        | O::StartTrial
        | O::ResetIdentity => return None,
        // These concern features that have no page.
        O::AllowApp
        | O::ListMiddlewares
        | O::Login { .. }
        | O::DiscoverAndLogIn
        | O::CreateToken { .. }
        | O::Unknown => {
            return None;
        }
    })
}
