//! Active deployments and their steps.

use crate::html::{Action, Since, Text, UrlPart, add};
use crate::texts::Texts;
use crate::{ClusterSnapshot, Request, View};
use bramble_core::model::{ActionKind, Deployment, Role};

pub fn view(snapshot: ClusterSnapshot<'_>, request: Request<'_>) -> View {
    let texts = request.texts;
    let mut all: Vec<&Deployment> =
        snapshot.state.deployments.values().map(|entry| &**entry).collect();
    all.sort_by_key(|deployment| deployment.version);
    let html: String = all.into_iter().map(|entry| section(request, entry)).collect();
    match html.is_empty() {
        true => View::new(texts.deployments, format!("<p>{}</p>", Text(texts.no_deployments))),
        false => View::new(texts.deployments, html),
    }
}

fn section(request: Request<'_>, deployment: &Deployment) -> String {
    let (texts, affected) = (request.texts, deployment.affected());
    let mut html = String::from("<section><h2>");
    for app in &affected {
        add!(html, "<a href=\"/ui/apps{}\">{}</a> ", UrlPart(app.as_str()), Text(app.as_str()));
    }
    add!(html, "</h2><p>{}</p><ol>", Since(deployment.version));
    for (number, step) in deployment.plan.steps.iter().enumerate() {
        let (symbol, class) = match number.cmp(&(deployment.current_step as usize)) {
            std::cmp::Ordering::Less => ("&#10003;", "good"),
            std::cmp::Ordering::Equal => ("&#8230;", "starts"),
            std::cmp::Ordering::Greater => ("", "stops"),
        };
        let actions: Vec<String> = step
            .actions
            .iter()
            .map(|action| format!("{}: {}", action.app_id, action_label(texts, action.kind)))
            .collect();
        add!(html, "<li><i class=\"{class}\">{symbol}</i> {}</li>", Text(actions.join(", ")));
    }
    html += "</ol>";
    if affected.iter().all(|app| request.may(Role::Operate, app.as_str())) {
        let path = format!("/v2/deployments/{}", UrlPart(deployment.id.as_str()));
        let rollback = Action {
            label: texts.roll_back,
            method: "DELETE",
            path,
            body: String::new(),
            confirm: Some(texts.confirm_roll_back.into()),
        };
        add!(html, "{rollback}");
    }
    html + "</section>"
}

fn action_label(texts: &Texts, kind: ActionKind) -> &'static str {
    match kind {
        ActionKind::Start => texts.start,
        ActionKind::Stop => texts.kill,
        ActionKind::Scale => texts.scale,
        ActionKind::Restart => texts.restart,
    }
}
