//! Active deployments and their progress.

use crate::components::{Action, Header, Tone, empty, icon, paginate, state, time};
use crate::context::{Context, View};
use crate::texts::Language;
use crate::{format, links};
use bramble_core::condition::{self, Phase};
use bramble_core::model::{ActionKind, AppRecord, Deployment, Role};
use bramble_protocol::operations as op;
use maud::{Markup, html};
use std::cmp::Ordering;

/// The number of apps that are named in a title or a step.
const APPS_MAX: usize = 8;

pub(crate) fn view(context: &Context<'_>) -> View {
    let t = context.t;
    let mut all: Vec<&Deployment> =
        context.state.deployments.values().map(|deployment| &**deployment).collect();
    all.sort_by_key(|deployment| deployment.version);
    let (shown, pages) = paginate(context.request, &all);
    View::new(
        t.deployments(),
        html! {
            (Header {
                title: t.deployments(),
                subtitle: html! { (t.deployments_hint()) },
                ..Header::default()
            })
            @if all.is_empty() {
                (empty(t.no_deployments(), "", html! {
                    a.button href="/ui/events" { (t.view_all_events()) }
                }))
            }
            @for deployment in shown { (card(context, deployment)) }
            (pages)
        },
    )
}

fn abridged(t: Language, items: impl ExactSizeIterator<Item = Markup>) -> Markup {
    let others = items.len().saturating_sub(APPS_MAX);
    links::list(items.take(APPS_MAX).chain((others > 0).then(|| html! { (t.more(others)) })))
}

fn card(context: &Context<'_>, deployment: &Deployment) -> Markup {
    let (t, steps, current) = (context.t, &deployment.plan.steps, deployment.current_step as usize);
    let label = |kind| match kind {
        ActionKind::Start => t.start(),
        ActionKind::Stop => t.stop(),
        ActionKind::Scale => t.scale(),
        ActionKind::Restart => t.restart(),
    };
    html! { section.card.pad.alert.busy data-key=(deployment.id) {
        (icon("busy"))
        div {
            div.row.spread {
                h2 { (abridged(t, deployment.affected().iter().map(|id| links::app(id.as_str())))) }
                small { (t.step_of(current + 1, steps.len())) " · " (time::ago(deployment.version)) }
            }
            progress value=(current) max=(steps.len()) aria-label=(t.progress()) {}
            ol { @for (index, step) in steps.iter().enumerate() { li.row {
                (match index.cmp(&current) {
                    Ordering::Less => state(Tone::Ok, t.completed()),
                    Ordering::Equal => state(Tone::Busy, t.in_progress()),
                    Ordering::Greater => state(Tone::Off, t.pending()),
                })
                span.muted {
                    (abridged(t, step.actions.iter().map(|action| html! {
                        (label(action.kind)) " " (action.app_id)
                    })))
                }
            } } }
        }
        (actions(context, deployment))
    } }
}

/// Renders the progress of one app within a deployment.
pub(super) fn progress(
    context: &Context<'_>,
    deployment: &Deployment,
    record: &AppRecord,
) -> Markup {
    let (t, cluster, app) = (context.t, context.state, &record.app);
    let new = cluster.instances_of(&app.id).filter(|instance| cluster.is_current(instance));
    let phases =
        new.map(|instance| (instance, condition::phase(cluster, instance, context.snapshot.now)));
    let (ready, waiting): (Vec<_>, Vec<_>) = phases.partition(|(_, phase)| {
        matches!(phase, Phase::Healthy | Phase::Running | Phase::Completed)
    });
    let ready = ready.len().min(app.instances as usize);
    let previous =
        deployment.original.apps.get(&app.id).and_then(|original| format::image(original));
    html! { section.card.pad.alert.busy data-key=(deployment.id) {
        (icon("busy"))
        div {
            div.row.spread {
                h2 { @if deployment.can_be_promoted() { (t.awaiting_promotion()) } @else { (t.deployment_in_progress()) } }
                small { (t.count_updated(ready, app.instances)) }
            }
            progress value=(ready) max=(app.instances.max(1)) aria-label=(t.progress()) {}
            p.muted {
                @if let Some((instance, _)) = waiting.first() {
                    (t.waiting_for(format::instance(&instance.id))) " "
                }
                @if let Some((old, new)) = previous.zip(format::image(app))
                    .filter(|(old, new)| old != new) {
                    (old) " → " (new) " · "
                }
                (t.started()) " " (time::ago(deployment.version))
            }
        }
        (actions(context, deployment))
    } }
}

fn actions(context: &Context<'_>, deployment: &Deployment) -> Markup {
    let (t, affected, id) = (context.t, deployment.affected(), deployment.id.as_str());
    let is_staged = affected.iter().any(|app| context.state.staged_rollout(app).is_some());
    html! { div.row { @if affected.iter().all(|app| context.request.may(Role::Deploy, app.as_str())) {
        @if is_staged {
            (Action::new(t.promote(), op::PromoteDeployment::new(id)).enabled_if(deployment.can_be_promoted()).button())
            (Action::new(t.withdraw(), op::WithdrawDeployment::new(id)).confirm("", t.confirm_withdraw()).button())
        } @else {
            (Action::delete(t.roll_back(), op::CancelDeployment::new(id), "", t.confirm_roll_back())
                .button())
        }
    } } }
}
