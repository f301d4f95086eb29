"""Scenarios about starting, stopping, updating and removing services."""

from images import busybox_layer
from project import Project, scenario

IDENTITY = "hostname; hostname -i"
STARTED = "cut -d' ' -f22 /proc/1/stat"


def on_signal(signal: str, script: str) -> str:
    return f"""[sh, -c, 'trap "{script}; exit" {signal}; touch /tmp/up; while :; do sleep 1 & wait; done']"""


@scenario
def stop_timeout(p: Project) -> None:
    p.up(f"""slow: {{image: @base, command: {on_signal("TERM", "sleep 5; touch /out/slow")},
            volumes: ['./out:/out']}}
        cut: {{image: @base, command: {on_signal("TERM", "sleep 5; touch /out/cut")},
            volumes: ['./out:/out'], stop_grace_period: 1s}}""")
    for service in ("slow", "cut"):
        p.until(service, "test -e /tmp/up")
    p.run("stop")
    p.see("saved", [path.name for path in (p.directory / "out").iterdir()])


@scenario
def stop_signal(p: Project) -> None:
    p.up(
        f"a: {{image: @base, command: {on_signal('37', 'touch /out/got')}, "
        "volumes: ['./out:/out'], stop_signal: SIGRTMIN+3}"
    )
    p.until("a", "test -e /tmp/up")
    p.run("stop")
    p.see("received", (p.directory / "out/got").exists())


@scenario
def stop_order(p: Project) -> None:
    p.up(f"""db: {{image: @base, command: {on_signal("TERM", "echo db >> /out/order")},
            volumes: ['./out:/out']}}
        web: {{image: @base, command: {on_signal("TERM", "sleep 1; echo web >> /out/order")},
            volumes: ['./out:/out'], depends_on: [db]}}""")
    for service in ("db", "web"):
        p.until(service, "test -e /tmp/up")
    p.run("down")
    p.see("order", (p.directory / "out/order").read_text())


@scenario
def restart(p: Project) -> None:
    p.up("a: {image: @base}")
    before, started = p.shell("a", IDENTITY), p.shell("a", f"touch /tmp/layer; {STARTED}")
    p.run("restart")
    p.see("restarted", (p.shell("a", IDENTITY) == before, p.shell("a", STARTED) != started, p.running()))
    p.see("writable layer", p.succeeds("a", "test -e /tmp/layer"))
    p.run("stop")
    p.see("stopped", p.running())
    p.run("start")
    p.see("started", (p.shell("a", IDENTITY) == before, p.succeeds("a", "test -e /tmp/layer")))
    p.run("up", "-d", "--force-recreate")
    p.see("recreated", p.succeeds("a", "test -e /tmp/layer"))


@scenario
def repeated_up(p: Project) -> None:
    p.up("a: {image: @base}\nb: {image: @base}")
    before = [p.shell(service, STARTED) for service in "ab"]
    p.up("a: {image: @base}\nb: {image: @base, environment: [NEW=1]}")
    p.see(
        "kept", [p.shell(service, STARTED) == started for service, started in zip("ab", before)]
    )
    p.run("stop", "b")
    p.run("up", "-d")
    p.see("started again", p.running())
    p.run("up", "-d", "--force-recreate", "a")
    p.see("forced", p.shell("a", STARTED) != before[0])


@scenario
def corrected_file(p: Project) -> None:
    p.define("a: {image: @base, command: mistyped}")
    p.see("fails", p.attempt("up", "-d", "--wait").returncode)
    p.up("a: {image: @base}")
    p.see("running", p.running())


@scenario
def selection(p: Project) -> None:
    p.define("""db: {image: @base}
        web: {image: @base, depends_on: [db]}
        other: {image: @base}
        tool: {image: @base, profiles: [tools]}""")
    for step in (
        ("up", "-d", "web"),
        ("up", "-d", "--scale", "other=2"),
        ("up", "-d", "tool"),
        ("down", "other"),
    ):
        p.run(*step)
        p.see(" ".join(step), len(p.run("--profile", "tools", "ps", "-q").split()))
    p.see("unknown", [p.attempt(command, "missing").returncode for command in ("up", "stop", "logs")])
    p.see("config", sorted(p.run("config", "--services").split()))


@scenario
def orphans(p: Project) -> None:
    p.up("a: {image: @base}\nb: {image: @base}")
    p.up("a: {image: @base}")
    p.see("kept", p.running())
    p.run("up", "-d", "--remove-orphans")
    p.see("removed", p.running())


@scenario
def image_check(p: Project) -> None:
    p.up(
        """db: {image: @checked, command: "sh -c 'sleep 2; touch /v/db /tmp/ready; exec sleep 1000'",
            volumes: ['vol:/v'], stop_signal: KILL}
        web: {image: @base, command: "sh -c 'ls /v > /tmp/seen; exec sleep 1000'", volumes: ['vol:/v'],
            stop_signal: KILL,
              depends_on: {db: {condition: service_healthy}}}
        off: {image: @failing, healthcheck: {disable: true}}""",
        "volumes: {vol: {}}",
    )
    p.see("order", p.until("web", "cat /tmp/seen"))


@scenario
def unhealthy(p: Project) -> None:
    p.define("a: {image: @base, healthcheck: {test: [CMD, curl], interval: 1s, retries: 2}}")
    p.see("wait", p.attempt("up", "-d", "--wait").returncode)
    started = p.shell("a", STARTED)
    p.see("keeps running", p.shell("a", f"sleep 4; {STARTED}") == started)


@scenario
def completed_dependency(p: Project) -> None:
    p.define(
        """job: {image: @base, command: sh -c 'sleep 1; echo x >> /v/runs', volumes: ['vol:/v']}
        web: {image: @base, volumes: ['vol:/v'],
            depends_on: {job: {condition: service_completed_successfully}}}""",
        "volumes: {vol: {}}",
    )
    p.run("up", "-d")
    p.see("first", p.shell("web", "cat /v/runs"))
    p.run("up", "-d")
    p.see("second up", p.shell("web", "cat /v/runs"))


@scenario
def crash(p: Project) -> None:
    once = "sh -c 'echo x >> /v/$$0; [ $$(wc -l < /v/$$0) -gt 1 ] && exec sleep 1000; sleep 2; exit 3'"
    p.define(
        f"""always: {{image: @base, command: "{once} always", volumes: ['vol:/v'], restart: always,
            stop_signal: KILL}}
        never: {{image: @base, command: "{once} never", volumes: ['vol:/v'], stop_signal: KILL}}""",
        "volumes: {vol: {}}",
    )
    p.run("up", "-d")
    p.see("with a policy", p.until("always", "[ $(wc -l < /v/always) = 2 ] && sleep 3 && cat /v/always"))
    p.see("without a policy", p.shell("always", "cat /v/never"))


@scenario
def after_the_exit(p: Project) -> None:
    p.define("""done: {image: @base, command: echo completed}
        stopped: {image: @base, command: sh -c 'echo stopped; exec sleep 100', stop_signal: KILL,
            depends_on: {done: {condition: service_completed_successfully}}}""")
    p.run("up", "-d")
    p.until("stopped", "pidof sleep")
    p.run("stop", "-t", "1")
    p.see("logs", sorted(p.run("logs", "--no-log-prefix").split()))
    p.see("services", sorted(p.run("ps", "--all", "--services").split()))
    p.see("running", p.run("ps", "--services").split())


@scenario
def changed_secret(p: Project) -> None:
    for value in ("old", "new"):
        p.write("key", value)
        p.up("a: {image: @base, secrets: [key]}", "secrets: {key: {file: ./key}}")
        p.see(value, p.shell("a", "cat /run/secrets/key; touch /tmp/mark"))
    p.run("up", "-d")
    p.see("unchanged", p.succeeds("a", "test -e /tmp/mark"))


@scenario
def no_recreate(p: Project) -> None:
    p.up("a: {image: @base, environment: [V=1]}")
    p.define("""a: {image: @base, environment: [V=2]}
        b: {image: @base, environment: [V=2]}""")
    p.run("up", "-d", "--no-recreate")
    p.see("values", [p.shell(service, "echo $V") for service in "ab"])


@scenario
def moved_tag(p: Project) -> None:
    p.images.push("moving", busybox_layer("1"))
    p.up("a: {image: @moving}")
    p.images.push("moving", busybox_layer("2"))
    for step in (("up", "-d"), ("pull",), ("restart",), ("up", "-d", "--wait")):
        p.run(*step)
        p.see(" ".join(step), p.shell("a", "cat /version"))
    p.images.push("moving", busybox_layer("3"))
    p.run("up", "-d", "--pull", "always")
    p.see("always", p.shell("a", "cat /version"))
    p.images.push("moving", busybox_layer("4"))
    for step in (("stop",), ("pull",), ("up", "-d")):
        p.run(*step)
    p.see("stopped", p.shell("a", "cat /version"))
