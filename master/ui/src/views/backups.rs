//! The section of the settings that shows and changes the scheduled backup.

use crate::components::{
    Action, Form, Input, Select, Tone, empty, facts, menu, opener, section, state, time,
};
use crate::context::Context;
use crate::texts::Language;
use bramble_core::model::{BackupSchedule, BackupSettings, PlainVolumeCopy, Retention};
use bramble_protocol::operations as op;
use maud::{Markup, html};
use serde_json::{Value, json};

pub(super) fn view(context: &Context<'_>) -> Markup {
    let (t, backups) = (context.t, context.state.backups.as_ref());
    let Some(backups) = backups else {
        let controls = html! { div { (opener("backups", "button primary", t.schedule_backups(), &Value::Null)) (dialog(t, true)) } };
        return section(
            t.scheduled_backups(),
            controls,
            empty(t.no_backups(), t.no_backups_hint(), html! {}),
        );
    };
    let paused = backups.settings.paused;
    let items = html! {
        (opener("backups", "", t.edit(), &values(&backups.settings)))
        (opener("backup-contents", "", t.backup_contents(), &contents(&backups.settings)))
        (Action::new(t.verify_backups(), op::VerifyBackups::new()).item())
        (Action::new(if paused { t.resume() } else { t.disable() }, op::ChangeBackupSchedule::new()).body(&json!({"paused": !paused})).item())
        (Action::delete(t.delete(), op::RemoveBackupSchedule::new(), t.scheduled_backups(), t.confirm_unschedule()).item())
    };
    let controls = html! { div.row {
        (super::stored_backups::button(t))
            (Action::new(t.run_now(), op::RequestBackup::new()).enabled_if(backups.request.is_none()).button())
        (menu(&t.actions_for(t.scheduled_backups()), items))
        (dialog(t, false)) (contents_dialog(t))
    } };
    section(t.scheduled_backups(), controls, status(t, backups))
}

fn status(t: Language, backups: &BackupSchedule) -> Markup {
    let settings = &backups.settings;
    facts([
        (t.repository(), html! { code { (settings.repository.location) } }),
        (
            t.status(),
            html! { @match &backups.last_failure {
                _ if backups.request.is_some() => (state(Tone::Busy, t.running())),
                Some(failure) => { (state(Tone::Bad, t.failed())) small.line { (failure.message) } }
                None if settings.paused => (state(Tone::Off, t.disabled())),
                None => { code { (settings.schedule.to_text(None, None)) } " " (if settings.schedule.zone.is_empty() { "UTC" } else { &settings.schedule.zone }) },
            } },
        ),
        (t.last_backup(), backups.last_success.map_or_else(|| html! { (t.never()) }, time::ago)),
        (
            t.next_run(),
            backups.due().filter(|_| !settings.paused).map_or_else(|| html! { "–" }, time::until),
        ),
    ])
}

fn values(settings: &BackupSettings) -> Value {
    let BackupSettings { repository, schedule, options, keep, .. } = settings;
    json!({
        "repository": repository.location, "node": repository.node.as_deref().unwrap_or_default(), "image": repository.image,
        "schedule": schedule.to_text(None, None), "timeZone": schedule.zone,
        "plainVolumes": options.plain_volumes.unwrap_or(PlainVolumeCopy::Pause),
        "daily": keep.daily, "weekly": keep.weekly, "monthly": keep.monthly,
    })
}

fn contents(BackupSettings { options, .. }: &BackupSettings) -> Value {
    let directories = Vec::from_iter(
        options.host_directories.iter().map(|it| format!("{}:{}", it.node, it.path)),
    );
    json!({"hostDirectories": directories.join("\n"), "exclude": Vec::from_iter(options.exclude.iter().cloned()).join("\n")})
}

fn contents_dialog(t: Language) -> Markup {
    let body = json!({"hostDirectories": "{@hostDirectories}", "exclude": "{*exclude}"});
    let list =
        |label, name| Input { kind: "textarea", hint: t.one_per_line(), ..Input::new(label, name) };
    let form = Form {
        submit: t.save(),
        ..Form::new(t.backup_contents(), op::ChangeBackupSchedule::new(), body)
    };
    form.dialog(t, "backup-contents", html! {
        (list(t.host_directories(), "hostDirectories").example("pi-1:/srv/media")) (list(t.excluded(), "exclude"))
    })
}

/// An empty field keeps its value, so that an edit does not need the credentials again.
fn dialog(t: Language, is_new: bool) -> Markup {
    let body = json!({
        "repository": "{repository}", "node": "{node}", "image": "{image}", "passphrase": "{passphrase}",
        "environment": {"RESTIC_PASSWORD": "{environment}", "AWS_ACCESS_KEY_ID": "{key}", "AWS_SECRET_ACCESS_KEY": "{secret}"},
        "sshKey": "{sshKey}", "knownHosts": "{knownHosts}", "schedule": "{schedule}", "timeZone": "{timeZone}",
        "plainVolumes": "{plainVolumes}", "keepDaily": "{+daily}", "keepWeekly": "{+weekly}", "keepMonthly": "{+monthly}",
    });
    let password = |label, name| Input { required: is_new, ..Input::new_password(label, name) };
    let text = |label, name| Input { kind: "textarea", ..Input::new(label, name) };
    let Retention { daily, weekly, monthly } = Retention::default();
    let [daily, weekly, monthly] = [daily, weekly, monthly].map(|count| count.to_string());
    let copies = [("pause", t.pause_apps()), ("live", t.copy_live())];
    Form { submit: t.save(), ..Form::new(t.schedule_backups(), op::ChangeBackupSchedule::new().run(is_new), body) }.dialog(t, "backups", html! {
        (Input { hint: t.repository_hint(), ..Input::required(t.repository(), "repository").example("s3:https://s3.example.com/home") })
        div.row.fields {
            (Input::new(t.access_key(), "key"))
            (Input { required: false, ..password(t.secret_key(), "secret") })
        }
        div.row.fields { (password(t.repository_password(), "environment")) (password(t.passphrase(), "passphrase")) }
        p.muted { (t.keep_passphrase_outside()) }
        div.row.fields {
            (Input::new(t.schedule(), "schedule").example("0 3 * * *"))
            (Input::new(t.time_zone(), "timeZone").example("UTC"))
        }
        (Select { label: t.plain_volumes(), name: "plainVolumes", options: &copies })
        div.row.fields {
            (Input::count(t.keep_daily(), "daily").example(&daily))
            (Input::count(t.keep_weekly(), "weekly").example(&weekly))
            (Input::count(t.keep_monthly(), "monthly").example(&monthly))
        }
        details { summary { (t.other_repositories()) } div.stack {
            (text(t.ssh_key(), "sshKey")) (text(t.known_hosts(), "knownHosts"))
            div.row.fields { (Input::new(t.node(), "node")) (Input::new(t.image(), "image").example("restic/restic:0.18.1")) }
        } }
    })
}
