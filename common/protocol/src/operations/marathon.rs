//! Marathon's operations. Its contract defines their bodies, so only their parameters are declared.

use super::declare::operations;

operations! {
    "/" () Node { GET GetRoot: View Any; }
    "/help" () Node { GET GetHelp: View Any; }
    "/api-console" () Node { GET GetApiConsole: View Any; }
    "/ping" () Node { GET Ping: View Any; }
    "/metrics" () Node { GET GetMetrics: ViewAll Any; }
    "/metrics/prometheus" () Node { GET GetPrometheusMetrics: ViewAll Any; }
    "/config" () Node { GET GetConfig: ViewAll; }
    "/logging" () Node {
        GET ListLogLevels: ViewAll;
        POST SetLogLevel: Admin;
    }
    "/v2/apps" () Leader {
        GET ListApps: View ?(embed: Vec<String>, cmd: Option<String>, id: Option<String>, label: Vec<String>, name: Option<String>);
        POST CreateApp: Change ?(force: bool, dry_run: bool);
        PUT PutApps: Change ?(force: bool, partial_update: Option<bool>);
        PATCH PatchApps: Change ?(force: bool);
    }
    "/v2/apps/{group*}/*" (group) Leader { GET ListGroupMembers: View ?(embed: Vec<String>); }
    "/v2/apps/{group*}/*/tasks" (group) Tasks {
        GET ListGroupTasks: View Any ?(status: Vec<String>, statuses as "status[]": Vec<String>, container_networks: Vec<String>);
    }
    "/v2/apps/{app+}/tasks" (app) Tasks {
        GET ListAppTasks: View Any ?(status: Vec<String>, statuses as "status[]": Vec<String>, container_networks: Vec<String>);
        DELETE KillAppTasks: Operate ?(host: Option<String>, scale: bool, wipe: bool, force: bool);
    }
    "/v2/apps/{app+}/tasks/{task}" (app, task) Leader { DELETE KillTask: Operate ?(scale: bool, wipe: bool, force: bool); }
    "/v2/apps/{app+}/versions" (app) Leader { GET ListAppVersions: View; }
    "/v2/apps/{app+}/versions/{version}" (app, version) Leader { GET GetAppVersion: View; }
    "/v2/apps/{app+}/restart" (app) Leader, OwnMethodsOnly { POST RestartApp: Operate ?(force: bool); }
    "/v2/apps/{app+}" (app) Leader {
        GET GetApp: View ?(embed: Vec<String>);
        PUT PutApp: Operate ?(
            force: bool, partial_update: Option<bool>, dry_run: bool
        );
        PATCH PatchApp: Operate ?(force: bool);
        DELETE RemoveApp: Operate ?(force: Option<bool>, wipe: bool);
    }
    "/v2/groups/{group*}/apps" (group) Leader, OwnMethodsOnly { GET ListGroupApps: View ?(embed: Vec<String>); }
    "/v2/groups/{group*}/versions" (group) Leader, OwnMethodsOnly { GET ListGroupVersions: View; }
    "/v2/groups/{group*}/versions/{version}" (group, version) Leader, OwnMethodsOnly { GET GetGroupVersion: View ?(embed: Vec<String>); }
    "/v2/groups/{group*}" (group) Leader {
        GET GetGroup: View ?(embed: Vec<String>);
        POST CreateGroup: Change ?(force: bool);
        PUT PutGroup: Change ?(
            force: bool, partial_update: Option<bool>, dry_run: bool
        );
        PATCH PatchGroup: Operate;
        DELETE RemoveGroup: Operate ?(force: bool, wipe: bool);
    }
    "/v2/pods" () Leader {
        GET ListPods: View;
        POST CreatePod: Change ?(force: bool, dry_run: bool);
    }
    "/v2/pods/::status" () Leader { GET ListPodStatuses: View; }
    "/v2/pods/{pod+}::status" (pod) Leader { GET GetPodStatus: View; }
    "/v2/pods/{pod+}::versions" (pod) Leader { GET ListPodVersions: View; }
    "/v2/pods/{pod+}::versions/{version}" (pod, version) Leader { GET GetPodVersion: View; }
    "/v2/pods/{pod+}::instances" (pod) Leader { DELETE KillPodInstances: Operate ?(wipe: bool); }
    "/v2/pods/{pod+}::instances/{instance}" (pod, instance) Leader { DELETE KillPodInstance: Operate ?(wipe: bool); }
    "/v2/pods/{pod+}" (pod) Leader {
        GET GetPod: View;
        PUT PutPod: Operate ?(force: bool, dry_run: bool);
        DELETE RemovePod: Operate ?(force: bool, wipe: bool);
    }
    "/v2/tasks" () Tasks {
        GET ListTasks: View Any ?(
            status: Vec<String>, statuses as "status[]": Vec<String>, container_networks: Vec<String>,
            prefix: Option<String>
        );
    }
    "/v2/tasks/delete" () Leader { POST KillTasks: Change ?(scale: bool, wipe: bool, force: bool); }
    "/v2/deployments" () Leader { GET ListMarathonDeployments: View; }
    "/v2/deployments/{deployment}" (deployment) Leader { DELETE CancelDeployment: Change ?(force: bool); }
    "/v2/queue" () Leader { GET ListQueue: View ?(embed: Vec<String>); }
    "/v2/queue/{app+}/delay" (app) Leader { DELETE ResetLaunchDelay: Operate; }
    "/v2/events" () Leader {
        GET StreamEvents: ViewAll Stream ?(
            own: bool, event_type as "event_type": Vec<String>, plan_format as "plan-format": Option<String>
        );
    }
    "/v2/eventSubscriptions" () Leader {
        GET ListSubscriptions: ViewAll;
        POST Subscribe: Operate ?(callback_url: String);
        DELETE Unsubscribe: Operate ?(callback_url: String);
    }
    "/v2/info" () Leader { GET GetInfo: View; }
    "/v2/schemas/app" () Leader { GET GetAppSchema: View; }
    "/v2/leader" () LeaderOnly {
        GET GetLeader: View;
        DELETE StepDown: Admin ?(backup: Option<String>, restore: Option<String>);
    }
    "/v2/plugins" () Node { GET ListPlugins: View; }
    "/v2/plugins/{plugin}/{path*}" (plugin, path) Node {
        GET GetPlugin: View;
        POST PostPlugin: View;
        PUT PutPlugin: View;
        PATCH PatchPlugin: View;
        DELETE DeletePlugin: View;
    }
    "/v2/artifacts" () Node { POST UploadArtifact: Operate Any; }
    "/v2/artifacts/{path+}" (path) Node, Fetchable {
        GET GetArtifact: ViewAll Any;
        POST PostArtifact: Operate Any;
        PUT PutArtifact: Operate Any;
        DELETE RemoveArtifact: Operate Any;
    }
}
