//! The operations of the Docker API. Clients of a Docker socket reach only these.

use super::DockerFlag;
use super::declare::operations;

operations! {
    "/docker/_ping" () Node, OwnMethodsOnly { GET DockerPing: ViewAll Any; }
    "/docker/version" () Node, OwnMethodsOnly { GET DockerVersion: ViewAll Any; }
    "/docker/info" () Leader, OwnMethodsOnly { GET DockerInfo: ViewAll Any; }
    "/docker/events" () LeaderOnly, OwnMethodsOnly { GET DockerEvents: ViewAll Stream ?(filters: Option<String>, until: Option<String>); }
    "/docker/containers/json" () Leader, OwnMethodsOnly {
        GET DockerContainers: ViewAll Any ?(all: DockerFlag, limit: Option<u32>, filters: Option<String>);
    }
    "/docker/containers/{container}/json" (container) Leader, OwnMethodsOnly { GET DockerInspect: ViewAll Any; }
    "/docker/containers/{container}/logs" (container) Leader, OwnMethodsOnly {
        GET DockerLogs: ViewAll Stream ?(
            stdout: DockerFlag, stderr: DockerFlag, follow: DockerFlag,
            timestamps: DockerFlag, tail: Option<u32>, since: Option<String>, until: Option<String>
        );
    }
    "/docker/containers/{container}/stats" (container) Leader, OwnMethodsOnly {
        GET DockerStats: ViewAll Stream ?(stream: DockerFlag, one_shot as "one-shot": DockerFlag);
    }
    "/docker/networks" () Leader, OwnMethodsOnly { GET DockerNetworks: ViewAll Any ?(filters: Option<String>); }
    "/docker/networks/{network}" (network) Leader, OwnMethodsOnly { GET DockerNetwork: ViewAll Any; }
    "/docker/images/json" () Leader, OwnMethodsOnly { GET DockerImages: ViewAll Any ?(filters: Option<String>); }
    "/docker/images/{image+}/json" (image) Leader, OwnMethodsOnly { GET DockerImage: ViewAll Any; }
    "/docker/{path*}" (path) Node {
        GET DockerOtherGet: ViewAll Any;
        POST DockerOtherPost: ViewAll Any;
        PUT DockerOtherPut: ViewAll Any;
        DELETE DockerOtherDelete: ViewAll Any;
    }
}
