//! The labels that need no grant of their own.

use super::Review;
use crate::model::{GrantKind, Label, Labels, VIP_PREFIX};

/// The devices, hosts, secrets and apps that these name are checked separately.
const ALLOWED: &[&str] = &[
    "BRAMBLE_ROLLBACK_AFTER",
    "BRAMBLE_UPDATE_SCHEDULE",
    "BRAMBLE_CANARY",
    "BRAMBLE_BLUEGREEN",
    "BRAMBLE_READY_AFTER",
    "BRAMBLE_RESIZE",
    "BRAMBLE_LIFECYCLE",
    "BRAMBLE_ON_UNHEALTHY",
    "BRAMBLE_RESTART",
    "BRAMBLE_RESTART_ATTEMPTS",
    "BRAMBLE_READY_WHEN",
    "BRAMBLE_GLOBAL",
    "BRAMBLE_KV",
    "BRAMBLE_OMIT_ENV",
    "BRAMBLE_SECRET_FILES",
    "BRAMBLE_REPLICATION",
    "BRAMBLE_BACKUP_COPY",
    "BRAMBLE_PLACE_WITH",
    "BRAMBLE_PLACE_APART",
    "BRAMBLE_NETWORK_OF",
    "BRAMBLE_REBALANCE",
    "BRAMBLE_ON_PARTITION",
    "BRAMBLE_DEVICES",
    "BRAMBLE_REQUIRED_PATHS",
    "BRAMBLE_STATELESS_PATHS",
    "MARATHON_SINGLE_INSTANCE_APP",
    "BRAMBLE_SERVICE",
    "BRAMBLE_BIND",
    "BRAMBLE_BALANCE",
    "BRAMBLE_PROXY_PROTOCOL",
    "BRAMBLE_ENDPOINT_MODE",
    "BRAMBLE_CERTIFICATE",
    "BRAMBLE_HTTP_TIMEOUT",
    "BRAMBLE_DRAIN_TIMEOUT",
    "VHOST",
    "PATH",
    "BACKEND_WEIGHT",
    "ENABLED",
    "REDIRECT_TO_HTTPS",
    "USE_HSTS",
    "STICKY",
    "AUTH",
    "FORWARD_AUTH",
    "FORWARD_AUTH_HEADERS",
    "MIDDLEWARES",
    "BACKEND_SCHEME",
    "BRAMBLE_BACKEND_FINGERPRINTS",
    "BACKEND_NETWORK_ALLOWED_ACL",
    "HTTP_BACKEND_PROXYPASS_PATH",
    "HTTP_BACKEND_REVPROXY_PATH",
    "HTTP_BACKEND_REDIR",
    "BRAMBLE_AUTOSCALE_MAX",
    "BRAMBLE_AUTOSCALE_MIN",
    "BRAMBLE_AUTOSCALE_RPS",
    "BRAMBLE_AUTOSCALE_CONCURRENCY",
    "BRAMBLE_AUTOSCALE_LATENCY",
    "BRAMBLE_AUTOSCALE_CPU",
    "BRAMBLE_AUTOSCALE_MEM",
    "BRAMBLE_AUTOSCALE_METRIC",
    "BRAMBLE_AUTOSCALE_IDLE",
    "com.docker.compose.project",
    "BRAMBLE_CONTAINER_NAME",
    "BRAMBLE_DOCKER_SOCKET",
    "BRAMBLE_ENTRYPOINTS",
    "com.docker.compose.project.working_dir",
];

impl Review<'_> {
    pub(super) fn labels(&mut self, labels: &Labels) {
        for name in labels.keys().filter(|name| !is_allowed(name)) {
            self.need("labels", GrantKind::Label.of(name));
        }
    }
}

fn is_allowed(name: &str) -> bool {
    match Label::named(name) {
        Some(label) => ALLOWED.contains(&label.name),
        // A later version may interpret the first. The others claim addresses and routes in the whole cluster.
        None => !["BRAMBLE_", VIP_PREFIX, "HAPROXY_DEPLOYMENT_"]
            .iter()
            .any(|prefix| name.starts_with(prefix)),
    }
}

#[test]
fn every_label_has_a_decision() {
    let others =
        crate::model::LABELS.iter().map(|label| label.name).filter(|name| !ALLOWED.contains(name));
    let mut others = Vec::from_iter(others);
    others.sort_unstable();
    // The labels for backups can make the whole cluster's backup partial.
    assert_eq!(
        others,
        [
            "BACKEND_URL",
            "BRAMBLE_BACKUP_COMMAND",
            "BRAMBLE_BACKUP_PAUSE_LIMIT",
            "BRAMBLE_CLUSTER_ADDRESS",
            "BRAMBLE_FRAMEWORK"
        ]
    );
}
