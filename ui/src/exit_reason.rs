//! Renders why a task or a job run terminated.

use crate::html::Text;
use crate::texts::Texts;
use bramble_core::model::ExitReason;

/// Returns the translated reason in bold, followed by the agent's message, which is in English.
pub fn describe(texts: &Texts, reason: Option<ExitReason>, message: &str) -> String {
    match reason.and_then(|reason| label(texts, reason)) {
        Some(label) => format!("<b>{}</b> <span lang=\"en\">{}</span>", Text(label), Text(message)),
        None => Text(message).to_string(),
    }
}

fn label(texts: &Texts, reason: ExitReason) -> Option<&'static str> {
    Some(match reason {
        ExitReason::Exited => texts.exit_exited,
        ExitReason::Signaled => texts.exit_signaled,
        ExitReason::OutOfMemory => texts.exit_out_of_memory,
        ExitReason::Stopped => texts.exit_stopped,
        ExitReason::HealthCheckFailed => texts.exit_health_check_failed,
        ExitReason::Disconnected => texts.exit_disconnected,
        ExitReason::NodeShutdown => texts.exit_node_shutdown,
        ExitReason::NodeRebooted => texts.exit_node_rebooted,
        ExitReason::NodeLost => texts.exit_node_lost,
        ExitReason::ExecutorDied => texts.exit_executor_died,
        ExitReason::ImagePullFailed => texts.exit_image_pull_failed,
        ExitReason::StartFailed => texts.exit_start_failed,
        ExitReason::Rejected => texts.exit_rejected,
        ExitReason::TimeLimitExceeded => texts.exit_time_limit_exceeded,
        ExitReason::Unknown => return None,
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::texts::Language;

    #[test]
    fn translates_the_reason_and_escapes_the_message() {
        let texts = Language::Korean.texts();
        let html = describe(texts, Some(ExitReason::OutOfMemory), "<x>");
        assert_eq!(html, "<b>메모리 부족</b> <span lang=\"en\">&lt;x&gt;</span>");
        assert_eq!(describe(texts, None, "<x>"), "&lt;x&gt;");
    }
}
