//! A few of the scenarios that compare `bramble compose` with Docker Compose. `make acceptance` runs all.

use bramble_tests::{bramble, e2e, repository_path, require_programs, require_registry, succeed};
use std::process::Command;

#[e2e(full, seconds = 120, slots = 2)]
fn projects_behave_as_under_docker() {
    let installed =
        |path: &str| repository_path("target/conformance").join(path).display().to_string();
    require_programs(&[
        &installed("docker/usr/sbin/dockerd"),
        &installed("compose/docker-compose"),
        "iptables",
    ]);
    require_registry();
    let mut command = Command::new(repository_path("tests/acceptance/oracle/run.sh"));
    command.arg(bramble()).args(["process", "restart", "bound_directory", "shared_namespace"]);
    succeed(command);
}
