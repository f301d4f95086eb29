"""Reads the container shop-web-1 with Docker's SDK. The argument is the URL of the socket."""

import sys

import docker

client = docker.DockerClient(base_url=sys.argv[1])
assert client.ping()
(web,) = client.containers.list(filters={"label": "com.docker.compose.service=web"})
assert (web.name, web.status) == ("shop-web-1", "running"), web.attrs
assert web.logs(stdout=False, tail=1) == b"second\n"
assert web.stats(stream=False)["memory_stats"]["usage"] > 0
try:
    web.restart()
except docker.errors.APIError as error:
    assert "bramble restart" in error.explanation, error
else:
    sys.exit("the restart succeeded")
