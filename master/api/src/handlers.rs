//! Connects each operation of [`bramble_protocol::operations`] to the code that serves it.

use crate::call::{Content, RequestContext};
use crate::error::ApiError;
use crate::marathon::{
    apps, artifacts, deployments, events, groups, logging, pods, queue, system, tasks,
};
use crate::native::{backups, frameworks, kv, volumes};
use crate::transport::reply::{self, Reply};
use crate::{docker, jobs, mesos, metrics, native, static_pages, web_ui};
use bramble_core::model::{AppId, GroupId};
use bramble_protocol::operations::{self as op, Endpoint, Operation, PathParams};
use futures_util::future::BoxFuture;
use http::StatusCode;

type Handler = for<'a> fn(
    &'a RequestContext,
    &'a PathParams,
    Content,
) -> BoxFuture<'a, Result<Reply, ApiError>>;

macro_rules! handlers {
    ($($name:ident => |$call:pat_param, $op:pat_param, $content:pat_param| $body:expr,)+) => {
        static HANDLERS: &[(&str, Handler)] = &[$((op::$name::ENDPOINT.name, |call, path, $content| {
            let $op = op::$name::parse(path, call.query.pairs());
            let $call = call;
            Box::pin(async move { $body })
        })),+];
    };
}

pub(crate) fn of(endpoint: &Endpoint) -> Option<Handler> {
    HANDLERS.iter().find(|(name, _)| *name == endpoint.name).map(|(_, handler)| *handler)
}

fn app_id(path: &str) -> AppId {
    AppId::new(format!("/{path}"))
}

fn group_id(path: &str) -> GroupId {
    GroupId::new(format!("/{path}"))
}

/// Returns the prefix of the IDs of a group's members.
fn group_prefix(path: &str) -> String {
    if path.is_empty() { "/".into() } else { format!("/{path}/") }
}

handlers! {
    GetStatus => |call, _, _| native::status(call).await,
    GetLocalNode => |call, _, _| native::own_node(call),
    BindPaths => |call, op, content| native::bind_paths(call, &op.group, content.body).await,
    ExplainApp => |call, op, _| native::why(call, &app_id(&op.app)).await,
    GetHistory => |call, op, _| native::history(call, &app_id(&op.app)),
    WakeApp => |call, op, _| native::wake(call, &app_id(&op.app)).await,
    ListExitedTasks => |call, _, _| Ok(native::ended(call)),
    GetTaskLogs => |call, op, _| native::logs(call, &op).await,
    OpenTerminal => |call, op, content| native::terminal(call, op, content.upgrade).await,
    ExecInTask => |call, op, content| native::exec(call, op, content.upgrade).await,
    ListDeployments => |call, _, _| native::deployments(call),
    PromoteDeployment => |call, op, _| native::promote(call, op.deployment.as_str().into()).await,
    WithdrawDeployment => |call, op, _| native::withdraw(call, op.deployment.as_str().into()).await,
    ListImages => |call, _, _| native::images(call).await,
    LoadImage => |call, op, content| native::load_image(call, content.body, op).await,
    PruneImages => |call, _, _| native::prune_images(call).await,
    RemoveImage => |call, op, _| native::remove_image(call, &op.image, op.force).await,
    ResolveImages => |call, _, content| native::image_updates::pull(call, content.body).await,
    ListAppImages => |call, _, _| Ok(native::image_updates::list(call)),
    UpdateAppImages => |call, op, _| native::image_updates::update(call, &app_id(&op.app), op.force).await,
    ListVolumes => |call, op, _| volumes::list(call, op.usage.unwrap_or(true)).await,
    CreateVolume => |call, _, content| volumes::create(call, content.body).await,
    MoveVolume => |call, op, content| volumes::move_to(call, &op.volume, content.body).await,
    FailOverVolume => |call, op, content| volumes::fail_over(call, &op.volume, content.body).await,
    RollBackVolume => |call, op, content| volumes::roll_back(call, &op.volume, content.body).await,
    CancelVolumeOperation => |call, op, _| volumes::cancel(call, &op.volume).await,
    ExportVolume => |call, op, _| volumes::export(call, &op.volume, op.snapshot.as_deref()).await,
    ImportVolume => |call, op, content| volumes::import(call, &op.volume, content.body, op.node.as_deref()).await,
    InspectVolumeFiles => |call, op, content| volumes::inspect_files(call, &op.volume, content.body).await,
    UpdateVolumeFiles => |call, op, content| {
        volumes::update_files(call, &op.volume, content.body, op.pause.unwrap_or(true)).await
    },
    TakeSnapshot => |call, op, _| volumes::take_snapshot(call, &op.volume).await,
    RemoveSnapshot => |call, op, _| volumes::remove_snapshot(call, &op.volume, &op.snapshot).await,
    GetVolume => |call, op, _| volumes::get(call, &op.volume, op.usage.unwrap_or(true)).await,
    ChangeVolume => |call, op, content| volumes::update(call, &op.volume, content.body).await,
    RemoveVolume => |call, op, _| volumes::remove(call, &op.volume, op.force).await,
    ListSecrets => |call, _, _| native::secrets(call),
    PutSecret => |call, op, content| native::put_secret(call, &op.secret, content.body, op.if_changed).await,
    RemoveSecret => |call, op, _| native::remove_secret(call, &op.secret, op.force).await,
    ListNetworks => |call, op, _| Ok(native::networks::list(call, op.members)),
    CreateNetwork => |call, _, content| native::networks::create(call, content.body).await,
    GetNetwork => |call, op, _| native::networks::get(call, &op.network),
    RemoveNetwork => |call, op, _| native::networks::remove(call, &op.network).await,
    GetTunnels => |call, _, _| Ok(native::tunnels::get(call)),
    CheckTunnels => |call, _, _| native::tunnels::post_check(call).await,
    GetSettings => |call, op, _| Ok(native::settings::get(call, op.node.as_deref().filter(|name| !name.is_empty()))),
    ChangeSettings => |call, op, content| {
        native::settings::patch(call, content.body, op.force, op.node.as_deref().filter(|name| !name.is_empty())).await
    },
    GetCurrentUser => |call, _, _| native::whoami(call),
    ChangeOwnPassword => |call, _, content| native::put_own_password(call, content.body).await,
    ListOwnTokens => |call, _, _| native::own_tokens(call),
    CreateOwnToken => |call, op, content| native::put_own_token(call, &op.token, content.body).await,
    RevokeOwnToken => |call, op, _| native::remove_own_token(call, &op.token).await,
    ListUsers => |call, _, _| native::users(call),
    PutUser => |call, op, content| native::put_user(call, &op.user, content.body).await,
    RemoveUser => |call, op, _| native::remove_user(call, &op.user).await,
    CreateToken => |call, op, content| native::put_token(call, (&op.user, &op.token), content.body).await,
    RevokeToken => |call, op, _| native::remove_token(call, (&op.user, &op.token)).await,
    GetSetupCode => |call, _, _| native::first_user_code(call).await,
    GetHttpsCa => |call, _, _| native::get_https_ca(call),
    ListCertificates => |call, _, _| native::certificates(call),
    ListAgents => |call, _, _| native::agents(call),
    GetDrain => |call, op, _| native::drain(call, &op.agent),
    DrainAgent => |call, op, _| native::start_drain(call, &op).await,
    UndrainAgent => |call, op, _| native::undrain(call, &op.agent).await,
    GetOs => |call, op, _| native::os::one(call, &op.agent).await,
    UploadOs => |call, op, content| native::os::stage(call, &op.agent, content.body).await,
    TryOs => |call, op, _| native::os::try_spare(call, &op).await,
    ConfirmOs => |call, op, _| native::os::confirm(call, &op.agent).await,
    RebootNode => |call, op, _| native::os::reboot(call, &op.agent, op.force).await,
    ShutDownNode => |call, op, _| native::os::shut_down(call, &op.agent, op.force).await,
    GetOsLog => |call, op, _| native::os::get_log(call, &op.agent, op.saved).await,
    ListDisks => |call, op, _| native::os::get_disks(call, &op.agent).await,
    UseDisk => |call, op, content| native::os::use_disk(call, (&op.agent, &op.disk), content.body, op.force).await,
    UnmountDisk => |call, op, _| native::os::unmount(call, (&op.agent, &op.name)).await,
    GetAgent => |call, op, _| native::agent(call, &op.agent),
    ChangeAgent => |call, op, content| native::change_agent(call, &op.agent, content.body).await,
    ListOs => |call, _, _| native::os::list(call).await,
    ShutDownAllNodes => |call, _, _| native::os::shut_down_all(call).await,
    ListMasters => |call, _, _| native::masters(call),
    RemoveNode => |call, op, _| native::remove_node(call, &op.node, op.force).await,
    PlanDeployment => |call, _, content| native::plan(call, content.body).await,
    Translate => |call, op, content| native::translate(call, content.body, op.project.as_deref()).await,
    GetUsage => |call, _, _| native::usage(call).await,
    GetAppLogs => |call, op, _| native::logs_of_app(call, &app_id(&op.app), op),
    GetJoinToken => |call, _, _| native::token(call),
    RotateJoinToken => |call, _, _| native::rotate_token(call).await,
    DownloadBackup => |call, _, _| backups::backup(call).await,
    DownloadEncryptedBackup => |call, _, content| backups::sealed_backup(call, content.body).await,
    StreamBackupData => |call, _, content| backups::send_data(call, content.body).await,
    GetBackupSchedule => |call, _, _| backups::get_schedule(call),
    ChangeBackupSchedule => |call, op, content| {
        backups::change_schedule(call, content.body, op.for_restore, op.run).await
    },
    RemoveBackupSchedule => |call, _, _| backups::remove_schedule(call).await,
    RequestBackup => |call, _, _| backups::request_backup(call).await,
    UseBackupRepository => |call, op, content| backups::use_repository(call, content.body, op).await,
    RestoreState => |call, op, content| backups::restore(call, content.body, op.dry_run, &op.node).await,
    RestoreDirectory => |call, op, content| backups::import_directory(call, content.body, &op).await,
    ListJobs => |call, _, _| Ok(jobs::summaries(call)),
    GetJob => |call, op, _| jobs::one(call, &op.job),
    PutJob => |call, op, content| jobs::put(call, &op.job, content.body, op.create, op.dry_run).await,
    ChangeJob => |call, op, content| jobs::patch(call, &op.job, content.body).await,
    RemoveJob => |call, op, _| jobs::remove_own(call, &op.job).await,
    StartRun => |call, op, _| jobs::run(call, &op.job, op.arguments.as_deref()).await,
    StopRuns => |call, op, _| jobs::kill_runs(call, &op.job, op.run.as_deref()).await,
    ListFrameworks => |call, _, _| Ok(frameworks::list(call)),
    GetFramework => |call, op, _| frameworks::get(call, &op.framework),
    TearDownFramework => |call, op, _| frameworks::remove(call, &op.framework).await,
    ListFrameworkTasks => |call, op, _| frameworks::tasks(call, &op),
    KillFrameworkTask => |call, op, _| frameworks::kill(call, &op).await,
    ListRoles => |call, _, _| Ok(frameworks::roles(call)),
    PutRole => |call, op, content| frameworks::put_role(call, &op.role, content.body).await,
    ListKeySpaces => |call, _, _| Ok(kv::spaces(call)),
    RemoveKeySpace => |call, _, _| kv::remove_space(call).await,
    GetKey => |call, _, _| kv::get(call),
    PutKey => |call, _, content| kv::write(call, content.body).await,
    DeleteKey => |call, _, content| kv::write(call, content.body).await,
    WatchKeys => |call, _, _| kv::watch(call),
    RunOnce => |call, _, content| jobs::run_once(call, content.body).await,

    GetRoot => |_, _, _| Ok(static_pages::root()),
    GetHelp => |_, _, _| Ok(static_pages::help()),
    GetApiConsole => |_, _, _| Ok(static_pages::help()),
    Ping => |call, _, _| Ok(system::ping(call)),
    GetMetrics => |call, _, _| Ok(metrics::metrics(call, false).await),
    GetPrometheusMetrics => |call, _, _| Ok(metrics::metrics(call, true).await),
    GetConfig => |call, _, _| Ok(system::config(call)),
    ListLogLevels => |call, _, _| Ok(logging::list(call)),
    SetLogLevel => |call, _, content| logging::set(call, content.body).await,
    ListApps => |call, _, _| apps::list(call),
    CreateApp => |call, _, content| apps::create(call, content.body).await,
    PutApps => |call, _, content| apps::put_many(call, content.body).await,
    PatchApps => |call, _, content| apps::patch_many(call, content.body).await,
    ListGroupMembers => |call, op, _| apps::below(call, &group_prefix(&op.group)),
    ListGroupTasks => |call, op, _| tasks::below(call, group_prefix(&op.group)),
    ListAppTasks => |call, op, _| tasks::of_app(call, app_id(&op.app)),
    KillAppTasks => |call, op, _| tasks::kill_of_app(call, &app_id(&op.app)).await,
    KillTask => |call, op, _| tasks::kill_one(call, &app_id(&op.app), &op.task).await,
    ListAppVersions => |call, op, _| apps::versions(call, &app_id(&op.app)),
    GetAppVersion => |call, op, _| apps::version(call, &app_id(&op.app), &op.version),
    RestartApp => |call, op, _| apps::restart(call, app_id(&op.app)).await,
    GetApp => |call, op, _| apps::get(call, &app_id(&op.app)),
    PutApp => |call, op, content| apps::put(call, app_id(&op.app), content.body).await,
    PatchApp => |call, op, content| apps::patch(call, app_id(&op.app), content.body).await,
    RemoveApp => |call, op, _| apps::delete(call, app_id(&op.app)).await,
    ListGroupApps => |call, op, _| groups::apps(call, &group_id(&op.group)),
    ListGroupVersions => |call, op, _| groups::versions(call, &group_id(&op.group)),
    GetGroupVersion => |call, op, _| groups::version(call, &group_id(&op.group), &op.version),
    GetGroup => |call, op, _| groups::get(call, &group_id(&op.group)),
    CreateGroup => |call, op, content| groups::create(call, group_id(&op.group), content.body).await,
    PutGroup => |call, op, content| groups::put(call, group_id(&op.group), content.body).await,
    PatchGroup => |call, op, content| groups::enforce_role(call, group_id(&op.group), content.body).await,
    RemoveGroup => |call, op, _| groups::delete(call, group_id(&op.group)).await,
    ListPods => |call, _, _| pods::list(call),
    CreatePod => |call, _, content| pods::create(call, content.body).await,
    ListPodStatuses => |call, _, _| pods::statuses(call),
    GetPodStatus => |call, op, _| pods::status(call, &app_id(&op.pod)),
    ListPodVersions => |call, op, _| pods::versions(call, &app_id(&op.pod)),
    GetPodVersion => |call, op, _| pods::version(call, &app_id(&op.pod), &op.version),
    KillPodInstances => |call, op, content| pods::kill_many(call, &app_id(&op.pod), content.body).await,
    KillPodInstance => |call, op, _| pods::kill_one(call, &app_id(&op.pod), &op.instance).await,
    GetPod => |call, op, _| pods::get(call, &app_id(&op.pod)),
    PutPod => |call, op, content| pods::put(call, app_id(&op.pod), content.body).await,
    RemovePod => |call, op, _| pods::delete(call, app_id(&op.pod)).await,
    ListTasks => |call, _, _| tasks::all(call),
    KillTasks => |call, _, content| tasks::delete(call, content.body).await,
    ListMarathonDeployments => |call, _, _| deployments::list(call),
    CancelDeployment => |call, op, _| deployments::delete(call, op.deployment.as_str().into()).await,
    ListQueue => |call, _, _| queue::list(call),
    ResetLaunchDelay => |call, op, _| queue::reset_delay(call, app_id(&op.app)).await,
    StreamEvents => |call, _, _| events::stream(call),
    ListSubscriptions => |call, _, _| events::subscriptions(call),
    Subscribe => |call, _, _| events::subscribe(call).await,
    Unsubscribe => |call, _, _| events::unsubscribe(call).await,
    GetInfo => |call, _, _| system::info(call),
    GetAppSchema => |_, _, _| Ok(static_pages::app_schema()),
    GetLeader => |call, _, _| system::leader(call),
    StepDown => |call, _, _| system::step_down(call),
    ListPlugins => |_, _, _| Ok(system::plugins()),
    GetPlugin => |_, op, _| system::plugin(&op.plugin),
    PostPlugin => |_, op, _| system::plugin(&op.plugin),
    PutPlugin => |_, op, _| system::plugin(&op.plugin),
    PatchPlugin => |_, op, _| system::plugin(&op.plugin),
    DeletePlugin => |_, op, _| system::plugin(&op.plugin),
    UploadArtifact => |call, _, content| artifacts::put(call, String::new(), content.body).await,
    GetArtifact => |call, op, _| artifacts::get(call, &op.path).await,
    PostArtifact => |call, op, content| artifacts::put(call, op.path, content.body).await,
    PutArtifact => |call, op, content| artifacts::put(call, op.path, content.body).await,
    RemoveArtifact => |call, op, _| artifacts::delete(call, &op.path).await,

    DockerPing => |_, _, _| Ok(docker::ping()),
    DockerVersion => |_, _, _| Ok(docker::version()),
    DockerInfo => |call, _, _| Ok(docker::info(call)),
    DockerEvents => |call, _, _| docker::events(call),
    DockerContainers => |call, _, _| docker::list(call),
    DockerInspect => |call, op, _| docker::inspect(call, &op.container),
    DockerLogs => |call, op, _| docker::logs(call, &op.container).await,
    DockerStats => |call, op, _| docker::stats(call, &op.container).await,
    DockerOtherGet => |call, op, _| Err(docker::refuse(&call.method, &op.path)),
    DockerOtherPost => |call, op, _| Err(docker::refuse(&call.method, &op.path)),
    DockerOtherPut => |call, op, _| Err(docker::refuse(&call.method, &op.path)),
    DockerOtherDelete => |call, op, _| Err(docker::refuse(&call.method, &op.path)),

    ChronosLeader => |call, _, _| jobs::leader(call),
    ChronosJobs => |call, _, _| Ok(jobs::list(call)),
    ChronosSearch => |call, _, _| Ok(jobs::search(call)),
    ChronosSummary => |call, _, _| Ok(jobs::summary(call)),
    ChronosPostScheduled => |call, _, content| jobs::put_scheduled(call, content.body).await,
    ChronosPutScheduled => |call, _, content| jobs::put_scheduled(call, content.body).await,
    ChronosPostDependent => |call, _, content| jobs::put_dependent(call, content.body).await,
    ChronosPutDependent => |call, _, content| jobs::put_dependent(call, content.body).await,
    ChronosJobStats => |call, op, _| jobs::stat(call, &op.job),
    ChronosMarkSuccess => |call, op, _| jobs::succeed(call, &op.job).await,
    ChronosGetJob => |call, op, _| jobs::get(call, &op.job),
    ChronosRunJob => |call, op, _| jobs::run_now(call, &op.job).await,
    ChronosRemoveJob => |call, op, _| jobs::remove(call, &op.job).await,
    ChronosKillRuns => |call, op, _| jobs::kill(call, &op.job).await,
    ChronosReportEnd => |call, op, content| jobs::report_end(call, &op.id, content.body).await,
    ChronosReportProgress => |call, op, content| jobs::progress(call, &op.job, &op.id, content.body).await,
    ChronosPercentile => |call, op, _| Ok(jobs::percentile(call, &op.percentile)),
    ChronosGraphDot => |call, _, _| Ok(jobs::dot(call)),
    ChronosGraphCsv => |call, _, _| Ok(jobs::csv(call)),
    MesosScheduler => |call, _, content| mesos::scheduler(call, content.body).await,
    MesosExecutor => |call, _, content| mesos::executor(call, content.body).await,
    MesosVersion => |_, _, _| Ok(mesos::version()),
    MesosHealth => |_, _, _| Ok(reply::empty(StatusCode::OK)),
    MesosRedirect => |call, _, _| Ok(mesos::redirect(call)),
    MesosTeardown => |call, _, content| mesos::teardown(call, content.body).await,
    MesosRoles => |call, _, _| Ok(mesos::roles(call)),
    MesosMetrics => |call, _, _| mesos::metrics(call),
    MesosFiles => |call, op, _| mesos::files(call, &op.action).await,
    MesosState => |call, _, _| mesos::state(call),
    MesosMaster => |call, op, _| mesos::get(call, &op.what),
    MesosProxiedMaster => |call, op, _| mesos::get(call, &op.what),
    MesosProxied => |call, op, _| mesos::get(call, &op.what),
    MesosDns => |call, op, _| mesos::dns(call, &op.what, ""),
    MesosDnsRecord => |call, op, _| mesos::dns(call, &op.what, &op.name),

    UiAsset => |_, op, _| web_ui::asset(&op.version, &op.name),
    UiStyle => |_, _, _| web_ui::asset("", "style.css"),
    UiScript => |_, _, _| web_ui::asset("", "script.js"),
    UiEditorScript => |_, _, _| web_ui::asset("", "create.js"),
    UiTerminalScript => |_, _, _| web_ui::asset("", "terminal.js"),
    UiTerminalStyle => |_, _, _| web_ui::asset("", "vendor/xterm.css"),
    UiIcon => |_, _, _| web_ui::asset("", "icon.svg"),
    UiLoginForm => |call, _, _| web_ui::login_form(call),
    UiLogIn => |call, _, content| web_ui::log_in(call, content.body).await,
    UiFirstUser => |call, _, content| web_ui::first_user(call, content.body).await,
    UiLogOut => |call, _, _| web_ui::log_out(call).await,
    UiImages => |call, _, _| web_ui::images(call).await,
    UiVolumes => |call, _, _| web_ui::volumes(call).await,
    UiMasters => |call, _, _| web_ui::masters(call),
    UiJoin => |call, _, _| web_ui::join(call),
    UiVendorData => |call, _, _| web_ui::vendor_data(call),
    UiOs => |call, op, _| web_ui::os(call, &op.agent).await,
    UiOsLog => |call, op, _| web_ui::os_log(call, &op.agent, op.saved).await,
    UiAppUsage => |call, op, _| web_ui::usage_of_app(call, &app_id(&op.app)).await,
    UiNodeUsage => |call, op, _| web_ui::usage_of_node(call, &op.agent).await,
    UiBackup => |call, _, content| web_ui::backup(call, content.body).await,
    UiLive => |call, op, content| web_ui::live(call, &op.path, content.upgrade),
    UiLogs => |call, op, content| web_ui::logs(call, op, content.upgrade),
    UiPage => |call, op, _| web_ui::view(call, &op.path).await,
}

#[test]
fn every_operation_has_one_handler() {
    for endpoint in op::resources().flat_map(|resource| resource.endpoints) {
        let count = HANDLERS.iter().filter(|(name, _)| *name == endpoint.name).count();
        assert_eq!(count, 1, "{}", endpoint.name);
    }
}
