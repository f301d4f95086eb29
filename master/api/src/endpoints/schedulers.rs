//! The endpoints of the Chronos and Mesos APIs.

use crate::endpoint::{
    Endpoint, PathBehavior, Requirement, Resource, ResponseFormat, ServedBy, resources,
};
use crate::transport::reply;
use crate::{jobs, mesos};
use http::{Method, StatusCode};

resources! {
    "/v1/scheduler/leader", Leader { GET View Any => |call, _, _| jobs::leader(call) }
    "/v1/scheduler/jobs", Leader { GET View Any => |call, _, _| Ok(jobs::list(call)) }
    "/v1/scheduler/jobs/search", Leader { GET View Any => |call, _, _| Ok(jobs::search(call)) }
    "/v1/scheduler/jobs/summary", Leader { GET View Any => |call, _, _| Ok(jobs::summary(call)) }
    "/v1/scheduler/iso8601", Leader {
        POST Change Any + DryRun => |call, _, content| jobs::put_scheduled(call, content.body).await,
        PUT Change Any + DryRun => |call, _, content| jobs::put_scheduled(call, content.body).await,
    }
    "/v1/scheduler/dependency", Leader {
        POST Change Any + DryRun => |call, _, content| jobs::put_dependent(call, content.body).await,
        PUT Change Any + DryRun => |call, _, content| jobs::put_dependent(call, content.body).await,
    }
    "/v1/scheduler/job/stat/{job}", Leader { GET View Any => |call, at, _| jobs::stat(call, at.text(0)) }
    "/v1/scheduler/job/success/{job}", Leader {
        PUT Operate Any => |call, at, _| jobs::succeed(call, at.text(0)).await,
    }
    "/v1/scheduler/job/{job}", Leader {
        GET View Any => |call, at, _| jobs::get(call, at.text(0)),
        PUT Operate Any => |call, at, _| jobs::run_now(call, at.text(0)).await,
        DELETE Operate Any => |call, at, _| jobs::remove(call, at.text(0)).await,
    }
    "/v1/scheduler/task/kill/{job}", Leader {
        DELETE Operate Any => |call, at, _| jobs::kill(call, at.text(0)).await,
    }
    "/v1/scheduler/task/{id}", Leader {
        PUT Operate Any => |call, at, content| jobs::report_end(call, at.text(0), content.body).await,
    }
    "/v1/scheduler/job/{job}/task/{id}/progress", Leader {
        POST Operate Any => |call, at, content| jobs::progress(call, at.text(0), at.text(1), content.body).await,
    }
    "/v1/scheduler/stats/{percentile}", Leader {
        GET View Any => |call, at, _| Ok(jobs::percentile(call, at.text(0))),
    }
    "/v1/scheduler/graph/dot", Leader { GET View Any => |call, _, _| Ok(jobs::dot(call)) }
    "/v1/scheduler/graph/csv", Leader { GET View Any => |call, _, _| Ok(jobs::csv(call)) }

    "/api/v1/scheduler", LeaderOnly, Guests { POST Own Any => |call, _, content| mesos::scheduler(call, content.body).await }
    "/api/v1/executor", LeaderOnly, TasksOnly { POST Own Any => |call, _, content| mesos::executor(call, content.body).await }
    "/version", Node, Public { GET View => |_, _, _| Ok(mesos::version()) }
    "/health", Node, Public { GET View Any => |_, _, _| Ok(reply::empty(StatusCode::OK)) }
    "/redirect", Leader { GET View Any => |call, _, _| Ok(mesos::redirect(call)) }
    "/teardown", Leader { POST Operate Any => |call, _, content| mesos::teardown(call, content.body).await }
    "/roles", Leader { GET ViewAll => |call, _, _| Ok(mesos::roles(call)) }
    "/metrics/snapshot", Leader { GET ViewAll => |call, _, _| mesos::metrics(call) }
    "/files/{action}", Leader { GET Operate Any => |call, at, _| mesos::files(call, at.text(0)).await }
    "/state", Leader, Guests { GET View => |call, _, _| mesos::state(call) }
    "/master/{what}", Leader { GET View => |call, at, _| mesos::get(call, at.text(0)) }
    "/mesos/master/{what}", Leader { GET View => |call, at, _| mesos::get(call, at.text(0)) }
    "/mesos/{what}", Leader { GET View => |call, at, _| mesos::get(call, at.text(0)) }
    "/mesos_dns/v1/{what}", Leader { GET View => |call, at, _| mesos::dns(call, at.text(0), "") }
    "/mesos_dns/v1/{what}/{name}", Leader { GET View => |call, at, _| mesos::dns(call, at.text(0), at.text(1)) }
}
