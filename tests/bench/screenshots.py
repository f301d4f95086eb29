"""Takes the screenshots of the documentation from a demo cluster. Requires root.

usage: screenshots.py BINARY [DIRECTORY]

With DIRECTORY, it also writes every view there, in the light and the dark theme and on a phone.
"""

from __future__ import annotations

import contextlib
import json
import os
import pathlib
import subprocess
import sys
import tempfile
import typing
from collections.abc import Iterator

from image import busybox_image
from lab import Lab

if typing.TYPE_CHECKING:
    from playwright.sync_api import Browser

DOCS = pathlib.Path(__file__).resolve().parents[2] / "docs/images"
# The charts show one step for every 30 seconds.
HISTORY_STEPS = int(os.environ.get("HISTORY_STEPS", "30"))
PUBLISHED = {"overview": "", "app": "apps/shop/web", "apps": "apps", "editor": "create?of=/shop/web"}
VIEWS = ("", "apps", "create", "jobs", "deployments", "machines", "networks", "volumes", "images", "secrets",
         "events", "settings", "login")
DETAILS = ("apps/shop/web", "apps/shop/web?tab=configuration", "apps/shop/web?tab=versions", "apps/metrics",
           "apps/shop/worker", "create?of=/shop/web", "jobs/db-backup", "jobs/report", "volumes/shop_data")
# A system font that looks the same on every host.
FONTS = """<fontconfig><include>/etc/fonts/fonts.conf</include>
<selectfont><rejectfont>
  <pattern><patelt name="family"><string>DejaVu Sans</string></patelt></pattern>
</rejectfont></selectfont>
<alias binding="same"><family>sans-serif</family><prefer><family>Inter</family></prefer></alias>
<alias binding="same"><family>DejaVu Sans</family><prefer><family>Inter</family></prefer></alias>
</fontconfig>"""
SERVE = """busybox mkdir -p /www; echo ok > /www/index.html; busybox httpd -p 80 -h /www
data=$(busybox head -c 9000000 /dev/zero | busybox tr '\\0' x)
while :; do
  echo "GET /products/$((RANDOM % 200)) 200 $((RANDOM % 40))ms"
  [ $((RANDOM % 12)) != 0 ] || echo "WARN Slow response from api" >&2
  busybox head -c $((RANDOM % 9 + 1))000000 /dev/zero | busybox md5sum > /dev/null; sleep 2
done"""
HTTPD = b'#!/bin/sh\nexec busybox httpd "$@"\n'
IDLE = "exec sleep 100000"
PROJECT = f"""
name: shop
x-app: &app {{init: true, command: [sh, -c, '{IDLE}'], x-bramble: {{cpus: 0.5, mem: 512}}}}
services:
  web:
    <<: *app
    image: shop/web:2.4.0
    command: [sh, -c, {json.dumps(SERVE.replace("$", "$$"))}]
    ports: ['8000:80']
    environment: {{LOG_LEVEL: info}}
    healthcheck: {{test: [CMD, busybox, wget, -qO-, 127.0.0.1], interval: 5s}}
    deploy: {{replicas: 3}}
    x-bramble: {{cpus: 0.25, mem: 64, labels: {{HAPROXY_0_VHOST: shop.example.com}}}}
  api: {{<<: *app, image: 'shop/api:1.9.2', deploy: {{replicas: 2}}}}
  cache: {{<<: *app, image: 'redis:7'}}
  db: {{<<: *app, image: 'postgres:16', volumes: ['data:/data'], x-bramble: {{cpus: 1, mem: 2048}}}}
volumes:
  data: {{x-bramble: {{size: 64M, copies: 2, interval: 1m}}}}
"""
IMAGES = ("shop/web:2.4.0", "shop/api:1.9.2", "shop/worker:1.9.2", "redis:7", "postgres:16", "mosquitto:2",
          "coredns:1.11", "camera:0.8", "photos:3")


@contextlib.contextmanager
def browser() -> Iterator[Browser]:
    sys.path.insert(0, str(DOCS.parents[1] / "target/conformance/page"))
    from playwright.sync_api import sync_playwright
    with sync_playwright() as browsers:
        chromium = browsers.chromium.launch(executable_path="/usr/bin/chromium", args=["--no-sandbox"])
        with contextlib.closing(chromium):
            yield chromium


def app(name: str, image: str, command: str = IDLE, **fields: object) -> dict:
    container = {"type": "MESOS", "docker": {"image": image}, "volumes": fields.pop("volumes", [])}
    return {"id": name, "cmd": command, "cpus": 0.25, "mem": 256, "container": container, **fields}


def send(lab: Lab, method: str, path: str, body: object) -> None:
    status, response = lab.masters[0].call(method, path, body)
    assert status < 300, response


def deploy_healthy(lab: Lab, root: str) -> None:
    first = lab.masters[0]
    busybox_image(f"{root}/images.tar", IMAGES)
    pathlib.Path(root, "compose.yaml").write_text(PROJECT)
    for command in (["load", f"{root}/images.tar"], ["deploy", f"{root}/compose.yaml", "--wait"]):
        first.inside(first.binary, *command, "--run-dir", f"{first.root}/run")
    data = {"containerPath": "data", "mode": "RW", "persistent": {"size": 1024}}
    send(lab, "PUT", "/v2/apps", [
        app("/home/dns", "coredns:1.11", instances=2),
        app("/home/mqtt", "mosquitto:2"),
        app("/media/photos", "photos:3", volumes=[data], constraints=[["hostname", "IS", "pi-4"]]),
    ])
    containers = [{"name": name, "exec": {"command": {"shell": IDLE}}, "resources": {"cpus": 0.1, "mem": 64}}
                  for name in ("collector", "exporter")]
    send(lab, "POST", "/v2/pods", {"id": "/metrics", "containers": containers})
    send(lab, "PUT", "/v1/bramble/secrets/shop/db-password", {"value": "example"})
    for name, fields in {"db-backup": {"schedule": "0 3 * * *", "command": "echo Saved 48 tables"},
                         "report": {"parents": ["db-backup"], "command": "echo Sent the report"},
                         "cleanup": {"schedule": "*/15 * * * *", "command": "true"}}.items():
        send(lab, "PUT", f"/v1/bramble/jobs/{name}", {"name": name, **fields})
    send(lab, "POST", "/v1/bramble/jobs/db-backup/runs", None)
    wait_for_history(lab)


def wait_for_history(lab: Lab) -> None:
    def steps() -> int:
        url = f"{url_of(lab)}part/usage/apps/shop/web"
        chart = subprocess.run(["curl", "-sf", url], capture_output=True, text=True)
        return chart.stdout.partition('points="')[2].partition('"')[0].count(" ")

    for count in range(1, HISTORY_STEPS + 1):
        lab.wait("usage history", lambda count=count: steps() >= count, pause=2)


def cause_failures(lab: Lab) -> None:
    check = {"protocol": "MESOS_HTTP", "path": "/health", "gracePeriodSeconds": 0, "intervalSeconds": 2,
             "timeoutSeconds": 1, "maxConsecutiveFailures": 0}
    send(lab, "POST", "/v2/apps", app("/home/camera", "camera:0.8", "exec busybox httpd -f -p $PORT0 -h /bin",
                                      networks=[{"mode": "host"}], healthChecks=[check]))
    send(lab, "POST", "/v2/apps", app("/shop/worker", "shop/worker:1.9.2", mem=32, backoffSeconds=10,
                                      command="echo Loading the catalog; exec busybox tail /dev/zero"))
    lab.agents[0].unplug()


def url_of(lab: Lab) -> str:
    return f"http://{lab.masters[0].address}:8080/ui/"


def capture(chromium: Browser, url: str, path: pathlib.Path, theme: str = "light", width: int = 1280) -> None:
    page = chromium.new_page(viewport={"width": width, "height": 800}, color_scheme=theme, locale="en-US")
    page.goto(url)
    for part in page.locator("main > * [data-part], main > [data-part]").all():
        if part.is_visible():
            part.and_(page.locator("[data-loaded]")).wait_for()
    if url.endswith("apps/shop/web"):
        page.locator(".log li").first.wait_for()
        page.locator("td[data-label=Memory]", has_text="iB").first.wait_for()
    page.wait_for_load_state("networkidle")
    page.screenshot(path=path, full_page=True)
    page.close()


def capture_all(chromium: Browser, lab: Lab, state: str, views: tuple[str, ...]) -> None:
    for directory in sys.argv[2:]:
        for view in views:
            name = "".join(c if c.isalnum() else "-" for c in view) or "overview"
            for theme, width in (("light", 1280), ("dark", 1280), ("light", 390)):
                path = pathlib.Path(directory, f"{state}-{name}-{theme}-{width}.png")
                capture(chromium, url_of(lab) + view, path, theme, width)


def run(lab: Lab, root: str, chromium: Browser) -> None:
    lab.form()
    capture_all(chromium, lab, "empty", VIEWS)
    deploy_healthy(lab, root)
    node = f"machines/{lab.masters[0].call('GET', '/v1/bramble/agents')[1][0]['id']}"
    capture_all(chromium, lab, "healthy", (*VIEWS, node))
    cause_failures(lab)
    page = chromium.new_page()
    page.goto(url_of(lab))
    for problem in ("is down because", "out of memory", "is unhealthy"):
        page.locator(".alert h3", has_text=problem).wait_for(timeout=120_000)
    for name, view in PUBLISHED.items():
        capture(chromium, url_of(lab) + view, DOCS / f"{name}.png")
    capture_all(chromium, lab, "failing", (*VIEWS, *DETAILS))


def follow_tutorial(lab: Lab, root: str, chromium: Browser) -> None:
    first, second = lab.masters[:2]
    tutorial = (DOCS.parent / "getting-started.md").read_text()
    pathlib.Path(root, "compose.yaml").write_text(tutorial.split("```yaml\n")[1].split("```")[0])
    busybox_image(f"{root}/busybox.tar", ["busybox:latest"], [("bin/httpd", HTTPD)])

    def bramble(*words: str) -> None:
        first.inside("env", f"BRAMBLE_RUN_DIR={first.root}/run", first.binary, *words)

    lab.form()
    bramble("load", f"{root}/busybox.tar")
    bramble("compose", "-f", f"{root}/compose.yaml", "up", "-d")
    capture(chromium, f"{url_of(lab)}apps/notes", DOCS / "tutorial-project.png")
    bramble("volume", "update", "notes_pages", "--size=64M", "--copies=2", "--failover=auto",
            "--failover-after=15s")
    bramble("restart", "notes")
    lab.wait("the replica", lambda: "moves to" in first.verb_output("node", "what-if", first.name), pause=1)
    lab.wait("the restart", lambda: not first.must("GET", "/v2/deployments"))
    before = second.running_task("notes/web")
    first.unplug()
    lab.wait("the failover", lambda: second.running_task("notes/web") not in (None, before), pause=1)
    url, page = f"http://{second.address}:8080/ui/", chromium.new_page()
    page.goto(url)
    for app_state in ("starting", "down"):
        page.locator(".stat", has_text=app_state).wait_for(state="detached")
    capture(chromium, url, DOCS / "tutorial-failover.png")


def main() -> None:
    if os.environ.get("BRAMBLE_BENCH_INSIDE") != "1":
        os.environ["BRAMBLE_BENCH_INSIDE"] = "1"
        os.execvp("unshare", ["unshare", "--net", "--mount", sys.executable, *sys.argv])
    subprocess.run(["ip", "link", "set", "lo", "up"], check=True)
    with tempfile.TemporaryDirectory(prefix="bramble-demo-") as root:
        pathlib.Path(root, "fonts.conf").write_text(FONTS)
        os.environ["FONTCONFIG_FILE"] = f"{root}/fonts.conf"
        for scene, agents in ((follow_tutorial, 0), (run, 1)):
            directory = tempfile.mkdtemp(dir=root)
            lab = Lab(os.path.abspath(sys.argv[1]), directory, masters=3, agents=agents, prefix="pi-")
            lab.resources = ["--resources", "cpus:4;mem:8192;disk:32768"]
            try:
                with browser() as chromium:
                    scene(lab, directory, chromium)
            finally:
                lab.close()


if __name__ == "__main__":
    main()
