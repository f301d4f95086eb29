//! The operations of the Chronos and Mesos APIs.

use super::declare::operations;

operations! {
    "/v1/scheduler/leader" () Leader { GET ChronosLeader: View Any; }
    "/v1/scheduler/jobs" () Leader { GET ChronosJobs: View Any; }
    "/v1/scheduler/jobs/search" () Leader {
        GET ChronosSearch: View Any ?(
            name: Option<String>, command: Option<String>, any: Option<String>, offset: Option<u32>, limit: Option<u32>
        );
    }
    "/v1/scheduler/jobs/summary" () Leader { GET ChronosSummary: View Any; }
    "/v1/scheduler/iso8601" () Leader {
        POST ChronosPostScheduled: Change Any ?(dry_run: bool);
        PUT ChronosPutScheduled: Change Any ?(dry_run: bool);
    }
    "/v1/scheduler/dependency" () Leader {
        POST ChronosPostDependent: Change Any ?(dry_run: bool);
        PUT ChronosPutDependent: Change Any ?(dry_run: bool);
    }
    "/v1/scheduler/job/stat/{job}" (job) Leader { GET ChronosJobStats: View Any; }
    "/v1/scheduler/job/success/{job}" (job) Leader { PUT ChronosMarkSuccess: Operate Any; }
    "/v1/scheduler/job/{job}" (job) Leader {
        GET ChronosGetJob: View Any;
        PUT ChronosRunJob: Operate Any ?(arguments: Option<String>);
        DELETE ChronosRemoveJob: Operate Any;
    }
    "/v1/scheduler/task/kill/{job}" (job) Leader { DELETE ChronosKillRuns: Operate Any; }
    "/v1/scheduler/task/{id}" (id) Leader { PUT ChronosReportEnd: Operate Any; }
    "/v1/scheduler/job/{job}/task/{id}/progress" (job, id) Leader { POST ChronosReportProgress: Operate Any; }
    "/v1/scheduler/stats/{percentile}" (percentile) Leader { GET ChronosPercentile: View Any; }
    "/v1/scheduler/graph/dot" () Leader { GET ChronosGraphDot: View Any; }
    "/v1/scheduler/graph/csv" () Leader { GET ChronosGraphCsv: View Any; }
    "/api/v1/scheduler" () LeaderOnly, Guests { POST MesosScheduler: Own Any; }
    "/api/v1/executor" () LeaderOnly, TasksOnly { POST MesosExecutor: Own Any; }
    "/version" () Node, Public { GET MesosVersion: View; }
    "/health" () Node, Public { GET MesosHealth: View Any; }
    "/redirect" () Leader { GET MesosRedirect: View Any; }
    "/teardown" () Leader { POST MesosTeardown: Operate Any ?(framework_id: Option<String>); }
    "/roles" () Leader { GET MesosRoles: ViewAll; }
    "/metrics/snapshot" () Leader { GET MesosMetrics: ViewAll; }
    "/files/{action}" (action) Leader {
        GET MesosFiles: Operate Any ?(path: Option<String>, offset: Option<u64>, length: Option<u32>);
    }
    "/state" () Leader, Guests { GET MesosState: View; }
    "/slave(1)/{what}" (what) Leader { GET MesosAgent: View; }
    "/monitor/{what}" (what) Leader { GET MesosMonitor: View; }
    "/master/{what}" (what) Leader {
        GET MesosMaster: View ?(
            slave_id as "slave_id": Option<String>, framework_id as "framework_id": Option<String>,
            task_id as "task_id": Option<String>, offset: Option<u32>, limit: Option<u32>
        );
    }
    "/mesos/master/{what}" (what) Leader { GET MesosProxiedMaster: View; }
    "/mesos/{what}" (what) Leader { GET MesosProxied: View; }
    "/mesos_dns/v1/{what}" (what) Leader { GET MesosDns: View; }
    "/mesos_dns/v1/{what}/{name}" (what, name) Leader { GET MesosDnsRecord: View; }
}
