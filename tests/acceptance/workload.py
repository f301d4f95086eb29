"""What a user deploys on every kind of node, and the checks that it works."""

import functools
import json
import os
import pathlib
import secrets
import subprocess
import sys
import tempfile

import containers
import lan
import release
from steps import attempt, fetch, output_of, run, step, until

SERVICE_PORT, HOST_NAME = 10080, "shop.test"
USER, PASSWORD = "ann", "ann-password"
CREDENTIALS = f"{USER}:{PASSWORD}"
NOTE = "written before the restart"


def app(name, **fields):
    """A bridged app from the private registry."""
    docker = {"image": lan.IMAGE, "pullConfig": {"secret": "login"}, **fields.pop("docker", {})}
    return {
        "id": name, "cpus": 0.1, "mem": 16, "secrets": {"login": {"source": "registry"}},
        "networks": [{"mode": "container/bridge"}],
        "container": {"type": "MESOS", "docker": docker, **fields.pop("container", {})}, **fields,
    }


def web(host_port=0, **fields):
    ports = [{"containerPort": 80, "hostPort": host_port, "servicePort": SERVICE_PORT}]
    check = {"protocol": "HTTP", "path": "/", "intervalSeconds": 5, "gracePeriodSeconds": 300,
             "timeoutSeconds": 4, "maxConsecutiveFailures": 0}
    labels = {"HAPROXY_GROUP": "external", "HAPROXY_0_VHOST": HOST_NAME}
    return app("/web", container={"portMappings": ports}, healthChecks=[check], labels=labels, **fields)


def database(**fields):
    volume = {"containerPath": "/data", "mode": "RW", "persistent": {"size": 10}}
    return app("/db", container={"volumes": [volume]}, labels={"BRAMBLE_KV": "true"}, **fields)


class Client:
    """The `bramble` command on the user's laptop."""

    def __init__(self, binary, *options):
        self.command = [binary, *options]

    def attempt(self, *arguments, **options):
        return attempt(*self.command, *arguments, **options)

    def __call__(self, *arguments, **options):
        return output_of(self.attempt(*arguments, **options))

    def json(self, *arguments):
        """The command's JSON output, or None if it fails."""
        done = self.attempt("--json", *arguments)
        return json.loads(done.stdout) if done.returncode == 0 else None

    def store_registry_login(self):
        login = {"username": lan.REGISTRY_USER, "password": lan.REGISTRY_PASSWORD}
        self("secret", "create", "registry", stdin=json.dumps({"auths": {lan.REGISTRY: login}}))

    def deploy(self, definition, wait=True):
        done = self.attempt("deploy", "-", *(["--wait", "--timeout", "280"] if wait else []),
                            stdin=json.dumps(definition))
        assert done.returncode == 0, done.stderr + self.attempt("why", definition["id"]).stdout

    def inside(self, name, script):
        """The output of a script in a task of the app, or None if it fails."""
        done = self.attempt("exec", name, "--", "sh", "-c", script)
        return done.stdout if done.returncode == 0 else None


def check_serving(addresses):
    """Every node serves the web app at its service port and under its host name."""
    for address in addresses:
        for url, headers in ((f"http://{address}:{SERVICE_PORT}/", ()),
                             (f"http://{address}/", ("-H", f"Host: {HOST_NAME}"))):
            until(url, lambda u=url, h=headers: fetch(u, *h), lambda page: page == containers.PAGE)
    step("the app is served by service port and host name")


def check_container_network(client, addresses):
    """A container resolves names of the LAN and the cluster, and connects to both."""
    until("an outbound connection from the node's address",
          lambda: client.inside("web", f"wget -qO- {lan.WEB}/whoami"), lambda seen: seen in addresses)
    own_service = f"wget -qO- http://web.marathon.mesos:{SERVICE_PORT}/"
    until("the app's own name", lambda: client.inside("web", own_service),
          lambda page: page == containers.PAGE)
    step("a container resolves names and connects to another host")


def check_job(client):
    printed = client("run", "--rm", lan.IMAGE, "--", "wget", "-qO-", f"{lan.WEB}/whoami")
    assert printed.startswith("10.73.0."), printed
    step("a job ran")


def check_framework(client: Client, address: str) -> None:
    """Runs the example framework with the user's token. Every agent must already have the image."""
    token, url = client("user", "token", USER, "framework").strip(), f"https://{address}:8080"
    ca = pathlib.Path.home() / "cluster-ca.pem"
    ca.write_text(client("ca"))
    example = (sys.executable, release.TOP / "examples/framework.py", "--master", url)
    environment = {**os.environ, "BRAMBLE_TOKEN": token, "SSL_CERT_FILE": str(ca)}
    run(*example, "echo hello from a command", env=environment)
    until("the task's output", lambda: client.attempt("logs", "example-0"),
          lambda done: done.stdout == "hello from a command\n")
    # Only the image has this file.
    run(*example, "cat /www/index.html", "--image", lan.IMAGE, env=environment)

    def completed() -> list[tuple[str, str]]:
        listed = json.loads(fetch(f"{url}/frameworks", "--cacert", ca, "--oauth2-bearer", token) or "{}")
        return [(it["name"], it["principal"]) for it in listed.get("completed_frameworks", [])]
    until("both frameworks in the API", completed, lambda listed: listed == [("example", USER)] * 2)
    step("a framework on another host ran a command and a container image")


def check_stop(client: Client) -> None:
    """An init process forwards the stop signal, and a task that ignores it gets no grace period."""
    cases = (("/init", "trap 'echo bye; exit' QUIT; echo ready; sleep 3600 & wait", "true", "ready\nbye\n"),
             ("/no-handler", "echo ready; exec sleep 3600", "false", "ready\n"))
    for prefix, command, init, output in cases:
        # `logs` also shows the tasks of a removed app with the same name.
        name = f"{prefix}-{secrets.token_hex(4)}"
        # The grace period outlasts the wait for the stop.
        definition = app(name, cmd=command, taskKillGracePeriodSeconds=3600)
        # Docker parameters exclude `pullConfig`, so the node must already have the image.
        docker = {"image": lan.IMAGE, "parameters": [{"key": "init", "value": init}]}
        client.deploy({**definition, "container": {"type": "DOCKER", "docker": docker}})
        # A stopped app has no task whose logs could be requested, so follow them through the stop.
        with tempfile.TemporaryFile("w+") as file:
            follower = subprocess.Popen([*client.command, "logs", "-f", name], stdout=file)
            logs = functools.partial(os.pread, file.fileno(), 1000, 0)
            try:
                until(f"the first line of {name}", logs)
                client("stop", name, "--wait", "--timeout", "280")
                until(f"the output {output!r}", logs, output.encode().__eq__, seconds=60)
            finally:
                follower.kill()
                follower.wait()
        client("rm", name, "--wait")
    step("a task behind an init process got its stop signal, and one without a handler stopped at once")


def check_sent_files(client: Client) -> None:
    """The second deployment sends a layer with the changes, which the node mounts over the first."""
    with tempfile.TemporaryDirectory() as temporary:
        project = pathlib.Path(temporary)
        service = f"image: '{lan.IMAGE}', command: sleep 3600, volumes: ['./site:/site:ro']"
        (project / "compose.yaml").write_text(f"services: {{web: {{{service}}}}}")
        site = project / "site"
        site.mkdir()
        # The cluster would not ask for files that it has from an earlier call.
        files = {"large": "x" * 2**20 + secrets.token_hex(), "old": "old", "page": "1"}
        for name, content in files.items():
            (site / name).write_text(content)
        deploy = ("deploy", project, "--project-name", "site", "--wait", "--timeout", "280")
        client(*deploy)
        (site / "old").unlink()
        (site / "page").write_text("2")
        second = client.attempt(*deploy)
        assert second.returncode == 0 and "the changes of ./site" in second.stderr, second.stderr
    seen = client.inside("site/web", "cd /site; echo *; head -c 1 large; cat page")
    assert seen == "large page\nx2", seen
    client("compose", "--project-name", "site", "down")
    step("a project got the changes of its read-only directory")


def write_note(client):
    assert client.inside("db", f"echo -n {NOTE} > /data/note && sync") is not None
    step("data is written to a volume")


def check_note(client):
    note = until("the database", lambda: client.inside("db", "cat /data/note; true"), lambda n: n is not None)
    assert note == NOTE, note
    step("the data is intact")


def write_key(client: Client) -> None:
    created = client.inside("db", f"wget -qO- --post-data 'value={NOTE}' 127.0.0.1:4001/v2/keys/notes")
    assert created, "the key-value endpoint did not accept the write"
    key = json.loads(created)["node"]["key"]
    until("the key", lambda: client.attempt("kv", "get", key).stdout.strip(), lambda value: value == NOTE)
    step("a container wrote a key, and the CLI read it")


def check_key(client: Client) -> None:
    listing = until("the key", lambda: client.inside("db", "wget -qO- 127.0.0.1:2379/v2/keys/notes"))
    assert [node["value"] for node in json.loads(listing)["node"]["nodes"]] == [NOTE], listing
    step("the container still reads its key")


def check_doctor(client: Client) -> None:
    def findings() -> list[str]:
        # An emulated machine on a busy host may really be slow.
        emulation = ("its disk is slow", "it is short of memory")
        found = json.loads(client.attempt("--json", "doctor").stdout or '[{"what": "no response"}]')
        found = [it for it in found if not it.get("kind", "").startswith(("app-", "job-"))]
        return [it["what"] for it in found if not it["what"].startswith(emulation)]
    until("doctor to find nothing", findings, lambda found: not found)


def smoke_test(node, client):
    """The short journey for a node image: pull over TLS, serve, connect out, check the kernel."""
    step(f"{node.name} responds {node.wait_for_open_api():.0f} s after power-on")
    client.store_registry_login()
    client.deploy(web())
    step("the image was pulled over TLS")
    check_serving([node.address])
    check_container_network(client, [node.address])
    check_stop(client)
    check_sent_files(client)
    node.ssh("bramble check-kernel")
    public_roots = int(node.ssh("grep -c 'BEGIN CERTIFICATE' /etc/ssl/certs/ca-certificates.crt")) - 1
    assert public_roots > 100, f"only {public_roots} public CA roots"
    check_doctor(client)
    step("the kernel has every feature, and doctor finds nothing")
