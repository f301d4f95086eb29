//! The page that makes a surviving master the only one. It needs no session, because none can begin without a quorum.

use crate::components::{Input, field_error};
use crate::login::page;
use crate::reasons::untranslated;
use crate::texts::Language;
use maud::html;

#[derive(Clone, Copy)]
pub enum RecoveryStage<'a> {
    /// Has the error of the previous attempt.
    Form(Option<&'a str>),
    Restarting,
    HasLeader,
    /// A request was refused, because there is a leader.
    Unneeded,
    NotMaster,
    /// Has the reason why the cluster has rejected this master.
    Rejected(&'a str),
}

pub fn recovery(t: Language, node: &str, stage: RecoveryStage<'_>) -> String {
    let content = html! {
        form.card.stack method="post" action="/ui/recover" {
            h1 { (t.recover()) ": " (node) }
            @match stage {
                RecoveryStage::Form(error) => {
                    p { (t.recover_hint(node)) }
                    (Input { autocomplete: "username", ..Input::required(t.username(), "user") })
                    (Input { kind: "password", autocomplete: "current-password", ..Input::required(t.password(), "password") })
                    label.check { input type="checkbox" name="node" value=(node) required; (t.others_are_off()) }
                    (field_error(error))
                    button.button.primary.danger { (t.recover()) }
                }
                RecoveryStage::Restarting => { p role="status" { (t.recovering()) } a.button href="/ui/recover" { (t.view_outcome()) } }
                RecoveryStage::HasLeader => { p role="status" { (t.has_leader()) } a.button.primary href="/ui/" { (t.overview()) } }
                RecoveryStage::Unneeded => { p role="alert" { (t.recovery_unneeded()) } a.button.primary href="/ui/" { (t.overview()) } }
                RecoveryStage::Rejected(reason) => { p role="alert" { (t.recovery_rejected()) } p.muted { (untranslated(reason)) } }
                RecoveryStage::NotMaster => p { (t.recover_on_master()) },
            }
        }
    };
    page(t, t.recover(), &content)
}
