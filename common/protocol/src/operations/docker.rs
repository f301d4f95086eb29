//! The operations of the Docker API. Clients of a Docker socket reach only these.

use super::declare::operations;

operations! {
    "/docker/_ping" () Node, OwnMethodsOnly { GET DockerPing: ViewAll Any; }
    "/docker/version" () Node, OwnMethodsOnly { GET DockerVersion: ViewAll Any; }
    "/docker/info" () Leader, OwnMethodsOnly { GET DockerInfo: ViewAll Any; }
    "/docker/events" () LeaderOnly, OwnMethodsOnly { GET DockerEvents: ViewAll Stream; }
    "/docker/containers/json" () Leader, OwnMethodsOnly { GET DockerContainers: ViewAll Any; }
    "/docker/containers/{container}/json" (container) Leader, OwnMethodsOnly { GET DockerInspect: ViewAll Any; }
    "/docker/containers/{container}/logs" (container) Leader, OwnMethodsOnly { GET DockerLogs: ViewAll Stream; }
    "/docker/containers/{container}/stats" (container) Leader, OwnMethodsOnly { GET DockerStats: ViewAll Stream; }
    "/docker/networks" () Leader, OwnMethodsOnly { GET DockerNetworks: ViewAll Any; }
    "/docker/networks/{network}" (network) Leader, OwnMethodsOnly { GET DockerNetwork: ViewAll Any; }
    "/docker/images/json" () Leader, OwnMethodsOnly { GET DockerImages: ViewAll Any; }
    "/docker/images/{image+}/json" (image) Leader, OwnMethodsOnly { GET DockerImage: ViewAll Any; }
    "/docker/{path*}" (path) Node {
        GET DockerOtherGet: ViewAll Any;
        POST DockerOtherPost: ViewAll Any;
        PUT DockerOtherPut: ViewAll Any;
        DELETE DockerOtherDelete: ViewAll Any;
    }
}
