//! The OS and the disks of a node that runs from a node image.

use crate::components::{
    Action, Form, Input, Table, Tone, badge, dialog, empty, facts, menu, opener, part, section,
};
use crate::context::Request;
use crate::{format, links};
use bramble_core::model::{AgentId, Role};
use bramble_protocol::message::{OsDisk, OsDisks, OsSlots};
use bramble_protocol::operations as op;
use maud::{Markup, html};
use serde_json::{Value, json};

pub struct NodeSystem<'a> {
    pub id: &'a AgentId,
    pub name: &'a str,
    pub slots: &'a OsSlots,
    /// The disks, or why they are unknown.
    pub disks: &'a Result<OsDisks, String>,
}

impl NodeSystem<'_> {
    pub(crate) fn render(&self, request: Request<'_>) -> Markup {
        html! { div.stack { (self.os(request)) (self.disks(request)) } }
    }

    fn os(&self, request: Request<'_>) -> Markup {
        let (t, slots) = (request.language, self.slots);
        let power =
            |label, route: op::Route, text| Action::new(label, route).confirm(self.name, text);
        let logs = [("os-log", t.system_log(), ""), ("saved-log", t.saved_logs(), "?saved=true")];
        let controls = html! { @if request.may(Role::Admin, "/") { div.row {
            label.button {
                (t.update_os()) "…"
                input.sr type="file" accept=".update" data-os-update=(self.id)
                    data-version=(slots.version) data-title={ (t.update_os()) ": " (self.name) }
                    data-label=(t.update_os()) data-question=(t.confirm_update_os("{version}"))
                    data-downgrade=(t.downgrade_warning(&slots.version)) data-uploading=(t.uploading())
                    data-draining=(t.draining()) data-rebooting=(t.rebooting_into_update());
            }
            (menu(t.os_actions(), html! {
                @for (id, title, _) in logs { (opener(id, "", title, &Value::Null)) }
                (power(t.reboot(), op::RebootNode::new(self.id.as_str()).into(), t.confirm_reboot()).item())
                (power(t.shut_down(), op::ShutDownNode::new(self.id.as_str()).into(), t.confirm_shut_down()).destructive().item())
            }))
            @for (id, title, query) in logs {
                @let url = format!("/ui/part/os-log/{}{query}", links::encode(self.id.as_str()));
                (dialog(id, title, html! {
                    (part(&url, 0, html! { p.muted { (t.loading()) } }))
                    div.row.end { button.button type="button" data-close autofocus { (t.close()) } }
                }))
            }
        } } };
        let content = html! {
            (facts([
                (t.version(), html! {
                    code { (slots.version) }
                    @if slots.trial_seconds_left.is_some() { " " (badge(Tone::Busy, t.unconfirmed())) }
                }),
                (t.board(), html! { (slots.board) }),
                (t.slot(), html! { (slots.slot) }),
                (t.other_slot(), html! { @if let Some(version) = &slots.spare_version { code { (version) } } }),
            ]))
            output #os-progress data-keep {}
        };
        section(t.operating_system(), controls, content)
    }

    fn disks(&self, request: Request<'_>) -> Markup {
        let t = request.language;
        let disks = match self.disks {
            Ok(disks) => disks,
            Err(problem) => return section(t.disks(), html! {}, empty(problem, "", html! {})),
        };
        let is_admin = request.may(Role::Admin, "/");
        let mut table = Table::new(&[t.disk(), t.size(), t.file_systems(), t.used_for(), ""]);
        for disk in &disks.disks {
            let roles = [(disk.system, t.system_disk()), (disk.data, t.data_disk())];
            table.row(&disk.name, [
                html! { (disk.name) small.line { (disk.model) } },
                html! { (format::size(disk.size_bytes)) },
                html! { (disk.content.join(", ")) },
                html! {
                    @for (_, role) in roles.iter().filter(|role| role.0) { (badge(Tone::Ok, role)) " " }
                    @for name in &disk.mounts { code { "/mnt/" (name) } " " }
                },
                menu(&t.actions_for(&disk.name), html! { @if is_admin { (self.actions(request, disk)) } }),
            ]);
        }
        let content = html! {
            @for warning in &disks.warnings { p.tone.bad { (warning) } }
            (table.finish(t))
            @for disk in disks.disks.iter().filter(|disk| is_admin && !disk.is_in_use()) {
                (self.mount_dialog(request, disk, true))
                @if disk.mountable { (self.mount_dialog(request, disk, false)) }
            }
        };
        section(t.disks(), html! {}, content)
    }

    fn actions(&self, request: Request<'_>, disk: &OsDisk) -> Markup {
        let t = request.language;
        let action = |label, purpose: &str, erase: bool| {
            Action::new(label, op::UseDisk::new(self.id.as_str(), &disk.name))
                .body(&json!({"id": disk.id, "use": purpose, "erase": erase}))
        };
        let erasing = |label, purpose, effect: &str| {
            let text = format!("{} {effect}", t.erase_warning(describe(disk)));
            action(label, purpose, true).confirm(&disk.name, &text).destructive().item()
        };
        html! {
            @if !disk.is_in_use() {
                @if disk.mountable { (opener(&dialog_id(disk, false), "", t.mount_disk(), &Value::Null)) }
                (opener(&dialog_id(disk, true), "bad tone", t.format_and_mount(), &Value::Null))
                (erasing(t.move_data_here(), "data", t.confirm_move_data()))
                (erasing(t.install_here(), "system", t.confirm_install()))
            } @else if disk.system && !disk.data {
                (action(t.move_data_here(), "data", false).confirm(&disk.name, t.confirm_move_data()).item())
            }
            @for name in &disk.mounts {
                (Action::delete(t.unmount(), op::UnmountDisk::new(self.id.as_str(), name),
                    &format!("/mnt/{name}"), t.confirm_unmount()).item())
            }
        }
    }

    fn mount_dialog(&self, request: Request<'_>, disk: &OsDisk, erase: bool) -> Markup {
        let t = request.language;
        let title = if erase { t.format_and_mount() } else { t.mount_disk() };
        let body = json!({"id": disk.id, "use": "mount", "name": "{name}", "erase": erase});
        Form::new(title, op::UseDisk::new(self.id.as_str(), &disk.name), body).dialog(t, &dialog_id(disk, erase), html! {
            @if erase { p.tone.bad { (t.erase_warning(describe(disk))) } }
            (Input { hint: t.mount_hint(), ..Input::required(t.name(), "name").example("media") })
        })
    }
}

fn dialog_id(disk: &OsDisk, erase: bool) -> String {
    format!("{}-{}", if erase { "format" } else { "mount" }, disk.id)
}

fn describe(disk: &OsDisk) -> String {
    let details = [disk.model.clone(), format::size(disk.size_bytes), disk.content.join(", ")];
    let details: Vec<String> = details.into_iter().filter(|text| !text.is_empty()).collect();
    format!("{} ({})", disk.name, details.join(", "))
}
