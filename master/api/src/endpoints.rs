//! The table of all API endpoints: path, serving node, and the required permission and handler for
//! each method. The first matching path wins. The doc comments of `/v1/bramble` become the
//! summaries in `docs/reference/openapi.json`.

mod docker;
mod schedulers;
mod web_ui;

use super::endpoint::{
    Endpoint, PathBehavior, Requirement, Resource, ResponseFormat, ServedBy, resources,
};
use super::marathon::{
    apps, artifacts, deployments, events, groups, logging, pods, queue, system, tasks,
};
use super::native::{backups, frameworks, kv, volumes};
use super::{jobs, metrics, native, static_pages};
use http::Method;

pub(crate) fn all() -> impl Iterator<Item = &'static Resource> {
    web_ui::RESOURCES.iter().chain(RESOURCES).chain(schedulers::RESOURCES).chain(docker::RESOURCES)
}

resources! {
    "/", Node { GET View Any => |_, _, _| Ok(static_pages::root()) }
    "/help", Node { GET View Any => |_, _, _| Ok(static_pages::help()) }
    "/api-console", Node { GET View Any => |_, _, _| Ok(static_pages::help()) }
    "/ping", Node { GET View Any => |call, _, _| Ok(system::ping(call)) }
    "/metrics", Node { GET ViewAll Any => |call, _, _| Ok(metrics::metrics(call, false).await) }
    "/metrics/prometheus", Node { GET ViewAll Any => |call, _, _| Ok(metrics::metrics(call, true).await) }
    "/config", Node { GET ViewAll => |call, _, _| Ok(system::config(call)) }
    "/logging", Node {
        GET ViewAll => |call, _, _| Ok(logging::list(call)),
        POST Admin => |call, _, content| logging::set(call, content.body).await,
    }

    "/v2/apps", Leader {
        GET View => |call, _, _| apps::list(call),
        POST Change + DryRun => |call, _, content| apps::create(call, content.body).await,
        PUT Change => |call, _, content| apps::put_many(call, content.body).await,
        PATCH Change => |call, _, content| apps::patch_many(call, content.body).await,
    }
    "/v2/apps/{group*}/*", Leader { GET View => |call, at, _| apps::below(call, &at.group_prefix()) }
    "/v2/apps/{group*}/*/tasks", Tasks {
        GET View Any => |call, at, _| tasks::below(call, at.group_prefix()),
    }
    "/v2/apps/{app+}/tasks", Tasks {
        GET View Any => |call, at, _| tasks::of_app(call, at.app()),
        DELETE Operate => |call, at, _| tasks::kill_of_app(call, &at.app()).await,
    }
    "/v2/apps/{app+}/tasks/{task}", Leader {
        DELETE Operate => |call, at, _| tasks::kill_one(call, &at.app(), at.text(1)).await,
    }
    "/v2/apps/{app+}/versions", Leader { GET View => |call, at, _| apps::versions(call, &at.app()) }
    "/v2/apps/{app+}/versions/{version}", Leader {
        GET View => |call, at, _| apps::version(call, &at.app(), at.text(1)),
    }
    "/v2/apps/{app+}/restart", Leader, OwnMethodsOnly {
        POST Operate => |call, at, _| apps::restart(call, at.app()).await,
    }
    "/v2/apps/{app+}", Leader {
        GET View => |call, at, _| apps::get(call, &at.app()),
        PUT Operate + DryRun => |call, at, content| apps::put(call, at.app(), content.body).await,
        PATCH Operate => |call, at, content| apps::patch(call, at.app(), content.body).await,
        DELETE Operate => |call, at, _| apps::delete(call, at.app()).await,
    }

    "/v2/groups/{group*}/apps", Leader, OwnMethodsOnly {
        GET View => |call, at, _| groups::apps(call, &at.group()),
    }
    "/v2/groups/{group*}/versions", Leader, OwnMethodsOnly {
        GET View => |call, at, _| groups::versions(call, &at.group()),
    }
    "/v2/groups/{group*}/versions/{version}", Leader, OwnMethodsOnly {
        GET View => |call, at, _| groups::version(call, &at.group(), at.text(1)),
    }
    "/v2/groups/{group*}", Leader {
        GET View => |call, at, _| groups::get(call, &at.group()),
        POST Change => |call, at, content| groups::create(call, at.group(), content.body).await,
        PUT Change + DryRun => |call, at, content| groups::put(call, at.group(), content.body).await,
        PATCH Operate => |call, at, content| groups::enforce_role(call, at.group(), content.body).await,
        DELETE Operate => |call, at, _| groups::delete(call, at.group()).await,
    }

    "/v2/pods", Leader {
        GET View => |call, _, _| pods::list(call),
        POST Change + DryRun => |call, _, content| pods::create(call, content.body).await,
    }
    "/v2/pods/::status", Leader { GET View => |call, _, _| pods::statuses(call) }
    "/v2/pods/{pod+}::status", Leader { GET View => |call, at, _| pods::status(call, &at.app()) }
    "/v2/pods/{pod+}::versions", Leader { GET View => |call, at, _| pods::versions(call, &at.app()) }
    "/v2/pods/{pod+}::versions/{version}", Leader {
        GET View => |call, at, _| pods::version(call, &at.app(), at.text(1)),
    }
    "/v2/pods/{pod+}::instances", Leader {
        DELETE Operate => |call, at, content| pods::kill_many(call, &at.app(), content.body).await,
    }
    "/v2/pods/{pod+}::instances/{instance}", Leader {
        DELETE Operate => |call, at, _| pods::kill_one(call, &at.app(), at.text(1)).await,
    }
    "/v2/pods/{pod+}", Leader {
        GET View => |call, at, _| pods::get(call, &at.app()),
        PUT Operate + DryRun => |call, at, content| pods::put(call, at.app(), content.body).await,
        DELETE Operate => |call, at, _| pods::delete(call, at.app()).await,
    }

    "/v2/tasks", Tasks { GET View Any => |call, _, _| tasks::all(call) }
    "/v2/tasks/delete", Leader {
        POST Change => |call, _, content| tasks::delete(call, content.body).await,
    }
    "/v2/deployments", Leader { GET View => |call, _, _| deployments::list(call) }
    "/v2/deployments/{deployment}", Leader {
        DELETE Change => |call, at, _| deployments::delete(call, at.text(0).into()).await,
    }
    "/v2/queue", Leader { GET View => |call, _, _| queue::list(call) }
    "/v2/queue/{app+}/delay", Leader {
        DELETE Operate => |call, at, _| queue::reset_delay(call, at.app()).await,
    }
    "/v2/events", Leader { GET ViewAll Stream => |call, _, _| events::stream(call) }
    "/v2/eventSubscriptions", Leader {
        GET ViewAll => |call, _, _| events::subscriptions(call),
        POST Operate => |call, _, _| events::subscribe(call).await,
        DELETE Operate => |call, _, _| events::unsubscribe(call).await,
    }
    "/v2/info", Leader { GET View => |call, _, _| system::info(call) }
    "/v2/schemas/app", Leader { GET View => |_, _, _| Ok(static_pages::app_schema()) }
    "/v2/leader", LeaderOnly {
        GET View => |call, _, _| system::leader(call),
        DELETE Admin => |call, _, _| system::step_down(call),
    }
    "/v2/plugins", Node { GET View => |_, _, _| Ok(system::plugins()) }
    "/v2/plugins/{plugin}/{path*}", Node {
        GET View => |_, at, _| system::plugin(at.text(0)),
        POST View => |_, at, _| system::plugin(at.text(0)),
        PUT View => |_, at, _| system::plugin(at.text(0)),
        PATCH View => |_, at, _| system::plugin(at.text(0)),
        DELETE View => |_, at, _| system::plugin(at.text(0)),
    }
    "/v2/artifacts", Node {
        POST Operate Any => |call, _, content| artifacts::put(call, String::new(), content.body).await,
    }
    "/v2/artifacts/{path+}", Node, Fetchable {
        GET ViewAll Any => |call, at, _| artifacts::get(call, at.text(0)).await,
        POST Operate Any => |call, at, content| artifacts::put(call, at.text(0).into(), content.body).await,
        PUT Operate Any => |call, at, content| artifacts::put(call, at.text(0).into(), content.body).await,
        DELETE Operate Any => |call, at, _| artifacts::delete(call, at.text(0)).await,
    }

    "/v1/bramble/status", Leader {
        /// Get the cluster's status and alerts
        GET View => |call, _, _| native::status(call).await,
    }
    "/v1/bramble/node", Node {
        /// Get the node that received the request
        GET View => |call, _, _| native::own_node(call),
    }
    "/v1/bramble/node/binds/{group*}", Node {
        /// Let a project's apps mount paths of this node
        PUT Root => |call, at, content| native::bind_paths(call, at.text(0), content.body).await,
    }
    "/v1/bramble/why/{app+}", Leader {
        /// Explain why an app's instances are not running
        GET View => |call, at, _| native::why(call, &at.app()).await,
    }
    "/v1/bramble/history/{app+}", Leader {
        /// List who changed an app
        GET View => |call, at, _| native::history(call, &at.app()),
    }
    "/v1/bramble/wake/{app+}", Leader {
        /// Start an app that is scaled to zero
        POST Operate => |call, at, _| native::wake(call, &at.app()).await,
    }
    "/v1/bramble/ended", Leader {
        /// List recently exited tasks
        GET View => |call, _, _| Ok(native::ended(call)),
    }
    "/v1/bramble/tasks/{task+}/logs", Task {
        /// Stream a task's logs
        GET View Stream => |call, at, _| native::logs(call, at.text(0)).await,
    }
    "/v1/bramble/tasks/{task+}/terminal", Task {
        /// Open a terminal in a task (WebSocket)
        GET Operate Stream => |call, at, content| {
            native::terminal(call, at.text(0), content.upgrade).await
        },
    }
    "/v1/bramble/tasks/{task+}/exec", Task {
        /// Run a command in a task (connection upgrade)
        POST Operate Stream => |call, at, content| native::exec(call, at.text(0), content.upgrade).await,
    }
    "/v1/bramble/deployments", Leader {
        /// List deployments with their rollouts
        GET View => |call, _, _| native::deployments(call),
    }
    "/v1/bramble/deployments/{deployment}/promote", Leader {
        /// Promote a canary or blue/green deployment
        POST Change => |call, at, _| native::promote(call, at.text(0).into()).await,
    }
    "/v1/bramble/deployments/{deployment}/withdraw", Leader {
        /// Abort a canary or blue/green deployment
        POST Change => |call, at, _| native::withdraw(call, at.text(0).into()).await,
    }
    "/v1/bramble/images", Leader, Streamed {
        /// List images
        GET ViewAll Stream => |call, _, _| native::images(call).await,
        /// Load an image archive
        POST Operate Stream => |call, _, content| native::load_image(call, content.body).await,
        /// Remove unused images
        DELETE Operate Stream => |call, _, _| native::prune_images(call).await,
    }
    "/v1/bramble/images/{image+}", Leader {
        /// Remove an image
        DELETE Operate => |call, at, _| native::remove_image(call, at.text(0)).await,
    }
    "/v1/bramble/pulls", Leader {
        /// Resolve image tags, and read the images' volumes
        POST Change => |call, _, content| native::image_updates::pull(call, content.body).await,
    }
    "/v1/bramble/updates", Leader {
        /// List the image digests that apps run
        GET View => |call, _, _| Ok(native::image_updates::list(call)),
    }
    "/v1/bramble/updates/{app+}", Leader {
        /// Update an app to the images that were pulled or loaded last
        POST Operate => |call, at, _| native::image_updates::update(call, &at.app()).await,
    }
    "/v1/bramble/volumes", Leader {
        /// List volumes
        GET View Stream => |call, _, _| volumes::list(call).await,
        /// Create a named volume
        POST Change => |call, _, content| volumes::create(call, content.body).await,
    }
    "/v1/bramble/volumes/{volume}/move", Leader, OwnMethodsOnly {
        /// Move a volume to another node
        POST Change => |call, at, content| volumes::move_to(call, at.text(0), content.body).await,
    }
    "/v1/bramble/volumes/{volume}/failover", Leader, OwnMethodsOnly {
        /// Make a volume's newest copy the primary
        POST Change => |call, at, content| volumes::fail_over(call, at.text(0), content.body).await,
    }
    "/v1/bramble/volumes/{volume}/rollback", Leader, OwnMethodsOnly {
        /// Replace a volume's data with a snapshot
        POST Change => |call, at, content| volumes::roll_back(call, at.text(0), content.body).await,
    }
    "/v1/bramble/volumes/{volume}/operation", Leader, OwnMethodsOnly {
        /// Cancel a volume's move or conversion
        DELETE Change => |call, at, _| volumes::cancel(call, at.text(0)).await,
    }
    "/v1/bramble/volumes/{volume}/archive", Leader, Streamed {
        /// Export a volume as a tar archive
        GET Change Any => |call, at, _| volumes::export(call, at.text(0)).await,
        /// Replace a volume's data with a tar archive
        PUT Change Stream => |call, at, content| volumes::import(call, at.text(0), content.body).await,
    }
    "/v1/bramble/volumes/{volume}/files", Leader, Streamed {
        /// Get the list of files that were last sent, and the content of the given paths
        POST Change => |call, at, content| volumes::inspect_files(call, at.text(0), content.body).await,
        /// Stop a volume's apps, and apply a tar archive of changed files
        PUT Change Stream => |call, at, content| volumes::update_files(call, at.text(0), content.body).await,
    }
    "/v1/bramble/volumes/{volume}/snapshots", Leader, OwnMethodsOnly {
        /// Take a snapshot of a replicated volume
        POST Change => |call, at, _| volumes::take_snapshot(call, at.text(0)).await,
    }
    "/v1/bramble/volumes/{volume}/snapshots/{snapshot}", Leader, OwnMethodsOnly {
        /// Remove a snapshot
        DELETE Change => |call, at, _| volumes::remove_snapshot(call, at.text(0), at.text(1)).await,
    }
    "/v1/bramble/volumes/{volume+}", Leader {
        /// Show a volume with its copies and snapshots
        GET View => |call, at, _| volumes::get(call, at.text(0)).await,
        /// Change a volume's size or replication
        PATCH Change => |call, at, content| volumes::update(call, at.text(0), content.body).await,
        /// Remove a volume that no app uses
        DELETE Change => |call, at, _| volumes::remove(call, at.text(0)).await,
    }
    "/v1/bramble/secrets", Leader {
        /// List secrets, without their values
        GET View => |call, _, _| native::secrets(call),
    }
    "/v1/bramble/secrets/{secret+}", Leader {
        /// Create or update a secret
        PUT Operate => |call, at, content| native::put_secret(call, at.text(0), content.body).await,
        /// Remove a secret
        DELETE Operate => |call, at, _| native::remove_secret(call, at.text(0)).await,
    }
    "/v1/bramble/networks", Leader {
        /// List networks
        GET View => |call, _, _| Ok(native::networks::list(call)),
        /// Create a network
        POST Change => |call, _, content| native::networks::create(call, content.body).await,
    }
    "/v1/bramble/networks/{network}", Leader {
        /// Get a network and its tasks
        GET View => |call, at, _| native::networks::get(call, at.text(0)),
        /// Remove a network that nothing uses
        DELETE Change => |call, at, _| native::networks::remove(call, at.text(0)).await,
    }
    "/v1/bramble/tunnels", Leader {
        /// Get the status of the tunnels between nodes
        GET View => |call, _, _| Ok(native::tunnels::get(call)),
    }
    "/v1/bramble/tunnels/check", Leader {
        /// Test the tunnels between nodes
        POST Change => |call, _, _| native::tunnels::post_check(call).await,
    }

    "/v1/bramble/settings", Leader {
        /// Get the cluster settings
        GET ViewAll => |call, _, _| Ok(native::settings::get(call)),
        /// Change cluster settings
        PATCH Admin => |call, _, content| native::settings::patch(call, content.body).await,
    }
    "/v1/bramble/whoami", Leader {
        /// Get the current user and its roles
        GET View => |call, _, _| native::whoami(call),
        /// Change the current user's password
        PUT Own => |call, _, content| native::put_own_password(call, content.body).await,
    }
    "/v1/bramble/whoami/tokens", Leader {
        /// List the current user's tokens
        GET Own => |call, _, _| native::own_tokens(call),
    }
    "/v1/bramble/whoami/tokens/{token}", Leader {
        /// Create a token for the current user
        PUT Own => |call, at, content| native::put_own_token(call, at.text(0), content.body).await,
        /// Revoke a token of the current user
        DELETE Own => |call, at, _| native::remove_own_token(call, at.text(0)).await,
    }
    "/v1/bramble/users", Leader {
        /// List users
        GET Admin => |call, _, _| native::users(call),
    }
    "/v1/bramble/users/{user}", Leader {
        /// Create or update a user
        PUT Trusted => |call, at, content| native::put_user(call, at.text(0), content.body).await,
        /// Remove a user
        DELETE Trusted => |call, at, _| native::remove_user(call, at.text(0)).await,
    }
    "/v1/bramble/users/{user}/tokens/{token}", Leader {
        /// Create a token for a user
        PUT Trusted => |call, at, content| {
            native::put_token(call, (at.text(0), at.text(1)), content.body).await
        },
        /// Revoke a user's token
        DELETE Trusted => |call, at, _| native::remove_token(call, (at.text(0), at.text(1))).await,
    }
    "/v1/bramble/first-user", Leader {
        /// Get the one-time code for creating the first user
        POST LocalOnly => |call, _, _| native::first_user_code(call).await,
    }
    "/v1/bramble/https-authority", Leader {
        /// Get the certificate of the HTTPS CA
        GET View => |call, _, _| native::get_https_ca(call),
    }
    "/v1/bramble/certificates", Leader {
        /// List the HTTPS certificates of apps
        GET ViewAll => |call, _, _| native::certificates(call),
    }
    "/v1/bramble/agents", Leader {
        /// List agents
        GET View => |call, _, _| native::agents(call),
    }
    "/v1/bramble/agents/{agent+}/drain", Leader {
        /// Get the progress of a drain
        GET View => |call, at, _| native::drain(call, at.text(0)),
        /// Drain an agent
        POST Admin => |call, at, _| native::set_drain(call, at.text(0), true).await,
        /// Make a drained agent schedulable again
        DELETE Admin => |call, at, _| native::set_drain(call, at.text(0), false).await,
    }
    "/v1/bramble/agents/{agent+}/os", Leader, Streamed {
        /// Get a node's OS image status
        GET View Stream => |call, at, _| native::os::one(call, at.text(0)).await,
        /// Upload an OS update to the spare slot
        POST Admin Stream => |call, at, content| native::os::stage(call, at.text(0), content.body).await,
    }
    "/v1/bramble/agents/{agent+}/os/try", Leader {
        /// Reboot into the uploaded OS update
        POST Admin Stream => |call, at, _| native::os::try_spare(call, at.text(0)).await,
    }
    "/v1/bramble/agents/{agent+}/os/confirm", Leader {
        /// Confirm the running OS update
        POST Admin Stream => |call, at, _| native::os::confirm(call, at.text(0)).await,
    }
    "/v1/bramble/agents/{agent+}/os/reboot", Leader {
        /// Reboot a node
        POST Admin => |call, at, _| native::os::reboot(call, at.text(0)).await,
    }
    "/v1/bramble/agents/{agent+}/os/shutdown", Leader {
        /// Power a node off
        POST Admin => |call, at, _| native::os::shut_down(call, at.text(0)).await,
    }
    "/v1/bramble/agents/{agent+}/os/log", Leader {
        /// Get a node's system log
        GET Admin => |call, at, _| native::os::get_log(call, at.text(0)).await,
    }
    "/v1/bramble/agents/{agent+}/os/disks", Leader {
        /// List a node's disks
        GET ViewAll => |call, at, _| native::os::get_disks(call, at.text(0)).await,
    }
    "/v1/bramble/agents/{agent}/os/disks/{disk}", Leader {
        /// Use a disk for the node's data, as a further disk, or as the system disk
        PUT Admin => |call, at, content| native::os::use_disk(call, (at.text(0), at.text(1)), content.body).await,
    }
    "/v1/bramble/agents/{agent}/os/mounts/{name}", Leader {
        /// Unmount a further disk
        DELETE Admin => |call, at, _| native::os::unmount(call, (at.text(0), at.text(1))).await,
    }
    "/v1/bramble/agents/{agent+}", Leader {
        /// Get an agent
        GET View => |call, at, _| native::agent(call, at.text(0)),
        /// Set an agent's attributes and roles
        PATCH Admin => |call, at, content| native::change_agent(call, at.text(0), content.body).await,
    }
    "/v1/bramble/os", Leader {
        /// List the OS image status of all nodes
        GET View Stream => |call, _, _| native::os::list(call).await,
    }
    "/v1/bramble/os/shutdown", Leader {
        /// Power off all nodes that run from an OS image
        POST Admin => |call, _, _| native::os::shut_down_all(call).await,
    }
    "/v1/bramble/masters", Leader {
        /// List masters
        GET View => |call, _, _| native::masters(call),
    }
    "/v1/bramble/nodes/{node+}", Leader, Repeatable {
        /// Remove a node from the cluster
        DELETE Admin => |call, at, _| native::remove_node(call, at.text(0)).await,
    }
    "/v1/bramble/plan", Leader {
        /// Get the changes that deploying a definition would make
        POST Change + DryRun => |call, _, content| native::plan(call, content.body).await,
    }
    "/v1/bramble/translate", Leader {
        /// Translate a Compose file or a docker run command
        POST Own + DryRun => |call, _, content| native::translate(call, content.body).await,
    }
    "/v1/bramble/usage", Leader {
        /// Get the resource usage of nodes and tasks
        GET View => |call, _, _| native::usage(call).await,
    }
    "/v1/bramble/logs/{app+}", Leader {
        /// Stream the logs of all tasks of an app
        GET View Stream => |call, at, _| native::logs_of_app(call, &at.app()),
    }
    "/v1/bramble/token", LeaderOnly {
        /// Get the join token
        GET Trusted => |call, _, _| native::token(call),
    }
    "/v1/bramble/token/rotate", Leader {
        /// Replace the join token
        POST Trusted => |call, _, _| native::rotate_token(call).await,
    }
    "/v1/bramble/backup", Node {
        /// Download a backup
        GET Root => |call, _, _| backups::backup(call).await,
    }
    "/v1/bramble/backups/state", Leader {
        /// Download an encrypted backup of the state
        POST VerifiedAdmin Any => |call, _, content| backups::sealed_backup(call, content.body).await,
    }
    "/v1/bramble/backups/data", Leader {
        /// Stream the images and volumes of a full backup
        POST Trusted Stream => |call, _, content| backups::send_data(call, content.body).await,
    }
    "/v1/bramble/backups/schedule", Leader {
        /// Get the scheduled backup and its status
        GET ViewAll => |call, _, _| backups::get_schedule(call),
        /// Create or change the scheduled backup
        PATCH Trusted => |call, _, content| backups::change_schedule(call, content.body).await,
        /// Remove the schedule and its credentials
        DELETE Trusted => |call, _, _| backups::remove_schedule(call).await,
    }
    "/v1/bramble/backups/schedule/run", Leader {
        /// Start the scheduled backup now
        POST Trusted => |call, _, _| backups::request_backup(call).await,
    }
    "/v1/bramble/backups/repository", Leader {
        /// List or restore the contents of the backup repository
        POST Trusted Stream => |call, _, content| backups::use_repository(call, content.body).await,
    }
    "/v1/bramble/restore", Leader, Streamed {
        /// Restore the state of a full backup into an empty cluster
        POST Trusted + DryRun => |call, _, content| backups::restore(call, content.body).await,
    }
    "/v1/bramble/restore/directory", Leader, Streamed {
        /// Fill an empty host directory from a tar archive
        PUT Trusted Stream => |call, _, content| backups::import_directory(call, content.body).await,
    }

    "/v1/bramble/jobs", Leader {
        /// List jobs
        GET View => |call, _, _| Ok(jobs::summaries(call)),
    }
    "/v1/bramble/jobs/{job}", Leader {
        /// Get a job and its runs
        GET View => |call, at, _| jobs::one(call, at.text(0)),
        /// Create or replace a job
        PUT Operate + DryRun => |call, at, content| jobs::put(call, at.text(0), content.body).await,
        /// Enable or disable a job
        PATCH Operate => |call, at, content| jobs::patch(call, at.text(0), content.body).await,
        /// Remove a job
        DELETE Operate => |call, at, _| jobs::remove_own(call, at.text(0)).await,
    }
    "/v1/bramble/jobs/{job}/runs", Leader {
        /// Run a job now
        POST Operate => |call, at, _| jobs::run(call, at.text(0)).await,
        /// Stop a job's runs
        DELETE Operate => |call, at, _| jobs::kill_runs(call, at.text(0)).await,
    }
    "/v1/bramble/frameworks", Leader {
        /// List Mesos frameworks
        GET ViewAll => |call, _, _| Ok(frameworks::list(call)),
    }
    "/v1/bramble/frameworks/{framework+}", Leader {
        /// Get a framework and its tasks
        GET ViewAll => |call, at, _| frameworks::get(call, at.text(0)),
        /// Tear down a framework, which kills its tasks
        DELETE Operate => |call, at, _| frameworks::remove(call, at.text(0)).await,
    }
    "/v1/bramble/framework-tasks", Leader {
        /// List the active tasks of frameworks, or the latest ones with an ID
        GET ViewAll => |call, _, _| frameworks::tasks(call),
        /// Kill a framework's task by its own ID
        DELETE Operate => |call, _, _| frameworks::kill(call).await,
    }
    "/v1/bramble/roles", Leader {
        /// List roles with their weights, quotas and shares
        GET ViewAll => |call, _, _| Ok(frameworks::roles(call)),
    }
    "/v1/bramble/roles/{role+}", Leader {
        /// Set a role's weight and quota
        PUT Admin => |call, at, content| frameworks::put_role(call, at.text(0), content.body).await,
    }
    "/v1/bramble/kv", Leader {
        /// List key spaces
        GET View => |call, _, _| Ok(kv::spaces(call)),
        /// Remove the key space `space` with all its keys
        DELETE Change => |call, _, _| kv::remove_space(call).await,
    }
    "/v1/bramble/kv/keys", Leader {
        /// Get the key or directory `key` in the key space `space`
        GET View => |call, _, _| kv::get(call),
        /// Set `key` in `space` to the request body
        PUT Change => |call, _, content| kv::write(call, content.body).await,
        /// Delete `key` in `space`
        DELETE Change => |call, _, content| kv::write(call, content.body).await,
    }
    "/v1/bramble/kv/watch", Leader {
        /// Stream the changes of `key` in `space`
        GET View Stream => |call, _, _| kv::watch(call),
    }
    "/v1/bramble/runs", Leader {
        /// Run a command once
        POST Change => |call, _, content| jobs::run_once(call, content.body).await,
    }
}
