"""A master's peak memory while it starts and backs up a state with many versions of many apps."""

import os
import pathlib
import re
import shutil
from collections.abc import Iterator

from nomad import processes
from results import Result, Run
from sandbox import Bramble, wait

VERSIONS = 50


def measure(run: Run) -> Iterator[Result]:
    node, count = Bramble(run.binary, run.root), 10 if run.quick else 300
    with node.running():
        for _ in range(VERSIONS):
            apps = [{"id": f"/a{number}", "cmd": "sleep 1", "instances": 0,
                     "env": {f"VARIABLE_{key}": os.urandom(12).hex() for key in range(10)}}
                    for number in range(count)]
            node.must("PUT", "/v2/apps?partialUpdate=false", apps)
            node.wait_deployed("all apps")
    backups = run.root / "data/master/backups"
    shutil.rmtree(backups, ignore_errors=True)
    with node.running() as cgroups:
        assert len(node.must("GET", "/v2/apps/a0/versions")["versions"]) == VERSIONS
        node.must("PUT", "/v1/bramble/secrets/new", {"value": "x"})
        wait("an automatic backup", lambda: backups.exists() and any(backups.glob("*.*")))
        status = pathlib.Path(f"/proc/{processes(run.binary, cgroups, 'up')[0]}/status").read_text()
    peak, resting = (int(re.findall(rf"{field}:\s+(\d+)", status)[0]) / 1000 for field in ("VmHWM", "VmRSS"))
    yield Result(f"Peak memory of a master with {count} apps of {VERSIONS} versions", peak, "MB", at_most=100,
                 detail=f"afterward: {resting:.0f} MB")
