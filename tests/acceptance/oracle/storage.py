"""Scenarios about files and their owners after restarts, updates and removal."""

import os

from project import Project, scenario


@scenario
def bound_directory(p: Project) -> None:
    p.write("config/a", "one")
    p.up("a: {image: @base, volumes: ['./config:/c', './config:/r:ro', './missing:/root/.config']}")
    p.write("config/a", "two")
    p.see("edit", p.shell("a", "cat /c/a; echo app > /c/b; touch /root/.config/x"))
    p.see("read-only", p.succeeds("a", "touch /r/c"))
    p.run("down", "--volumes")
    p.see("kept", sorted(str(path.relative_to(p.directory)) for path in p.directory.rglob("*")))


@scenario
def bound_file(p: Project) -> None:
    p.write("acme.json", "", 0o600)
    p.up("a: {image: @base, volumes: ['./acme.json:/acme.json']}")
    p.shell("a", "echo kept > /acme.json")
    p.run("restart")
    p.see(
        "file",
        (p.shell("a", "cat /acme.json; stat -c %a /acme.json"), (p.directory / "acme.json").read_text()),
    )


@scenario
def owners(p: Project) -> None:
    (p.directory / "downloads").mkdir()
    os.chown(p.directory / "downloads", 1000, 1000)
    p.up(
        """a: {image: @base, volumes: ['./downloads:/d', 'seeded:/data', 'empty:/e']}
        b: {image: @user, volumes: ['other:/e']}""",
        "volumes: {seeded: {}, empty: {}, other: {}}",
    )
    p.see("root", p.shell("a", "stat -c '%n %u %a' /d /data /e; cat /data/from-image"))
    p.see("user", p.shell("b", "stat -c '%u %a' /e"))


@scenario
def named_volume(p: Project) -> None:
    p.up("a: {image: @base, volumes: ['vol:/v']}", "volumes: {vol: {}}")
    p.shell("a", "touch /v/x")
    for flags in ((), ("--volumes",)):
        p.run("down", *flags)
        p.run("up", "-d")
        p.see(" ".join(("down", *flags)), p.shell("a", "ls /v"))


@scenario
def image_volume(p: Project) -> None:
    p.up("a: {image: @volume}")
    p.shell("a", "touch /data/x")
    p.run("restart")
    p.see("restart", p.shell("a", "ls /data; stat -c '%u %a' /data"))
    p.up("a: {image: @volume, environment: [NEW=1]}")
    p.see("update", p.shell("a", "ls /data"))
    for flags in ((), ("--volumes",)):
        p.run("down", *flags)
        p.run("up", "-d")
        p.see(" ".join(("down", *flags)), p.shell("a", "ls /data"))
