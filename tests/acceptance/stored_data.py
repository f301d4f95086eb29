"""The data partition of an earlier release's node image opens on the current one.

`format/N.tar.xz` has that partition, and the facts that the node reported before its power was cut.
The journey `record-data` writes the newest archive with the previous release.
"""

import json
import pathlib
import tempfile

import release
import workload
from lan import Lan
from nodes import Node, flash, x86
from steps import fetch, run, step, until

ARCHIVE = release.TOP / "tests/acceptance/format/5.tar.xz"
PARTITION_FILE, FACTS_FILE = "data.ext4", "facts.json"
SECTOR_BYTES = 512
# The position of the data partition's sector count in the MBR.
DATA_SECTORS_OFFSET = 506
MEMORY_MIB = 384
OPTIONS = ("--open-api", "--set", "allow-host-volumes=true")
# The app `files` has a note at each of these paths.
MOUNTS = {"/replicated": {"external": {"name": "replicated"}}, "/plain": {"external": {"name": "plain"}},
          "/host": {"hostPath": "/srv/notes"}}


def data_offset(disk: pathlib.Path) -> int:
    return int(run("partx", "--noheadings", "--output", "START", "--nr", "4", disk)) * SECTOR_BYTES


def boot(lan: Lan, disk: pathlib.Path, bramble: pathlib.Path) -> tuple[Node, workload.Client]:
    node = Node(lan, disk, x86(MEMORY_MIB)).power_on()
    node.wait_for_open_api()
    return node, workload.Client(bramble, "--url", f"http://{node.address}:8080")


def facts(node: Node) -> dict[str, object]:
    def get(path: str) -> str:
        return str(until(path, lambda: fetch(f"http://{node.address}:8080{path}")))

    apps = json.loads(get("/v2/apps"))["apps"]
    return {
        "apps": [json.loads(get(f"/v2/apps{app['id']}/versions/{app['version']}")) for app in apps],
        "agents": [agent["id"] for agent in json.loads(get("/v1/bramble/agents"))],
        "volumes": sorted(volume["id"] for volume in json.loads(get("/v1/bramble/volumes"))),
        "host key": run("ssh-keyscan", "-T", "60", "-t", "ed25519", node.address).split()[-1],
    }


def record(work: pathlib.Path) -> None:
    lan = Lan(work)
    lan.start_registry()
    disk = flash(lan, release.previous("bramble-image"), release.previous("x86.img"), "stored",
                 *OPTIONS, "--ca-cert", lan.ca)
    node, client = boot(lan, disk, release.previous("bramble"))
    client.store_registry_login()
    client("volume", "create", "replicated", "--size", "16M", "--copies", "1")
    volumes = [{"containerPath": path, "mode": "RW", **source} for path, source in MOUNTS.items()]
    for app in (workload.web(), workload.database(), workload.app("/files", container={"volumes": volumes})):
        client.deploy(app)
    workload.write_note(client)
    workload.write_key(client)
    notes = " ".join(f"{path}/note" for path in MOUNTS)
    assert client.inside("files", f"echo {workload.NOTE} | tee {notes} && sync") is not None
    (work / FACTS_FILE).write_text(json.dumps(facts(node)))
    node.cut_power()
    run("dd", f"if={disk}", f"of={work / PARTITION_FILE}", f"skip={data_offset(disk)}B", "bs=64K",
        "conv=sparse")
    ARCHIVE.parent.mkdir(exist_ok=True)
    run("tar", "-C", work, "--sparse", "-cJf", ARCHIVE, PARTITION_FILE, FACTS_FILE)
    step(f"{ARCHIVE} is written")


def check(lan: Lan, disk: pathlib.Path, bramble: pathlib.Path) -> None:
    """`disk` is freshly flashed with OPTIONS, so the node does not trust the registry and pulls nothing."""
    with tempfile.TemporaryDirectory(dir=lan.work) as name:
        files = pathlib.Path(name)
        run("tar", "-C", files, "-xJf", ARCHIVE)
        offset = data_offset(disk)
        run("fallocate", "--punch-hole", "--offset", offset, "--length", disk.stat().st_size - offset, disk)
        run("dd", f"if={files / PARTITION_FILE}", f"of={disk}", f"seek={offset}B", "bs=64K",
            "conv=sparse,notrunc")
        # The recorded node has grown its partition, which an update does not change.
        sectors = (files / PARTITION_FILE).stat().st_size // SECTOR_BYTES
        with disk.open("r+b") as table:
            table.seek(DATA_SECTORS_OFFSET)
            table.write(sectors.to_bytes(4, "little"))
        recorded = json.loads((files / FACTS_FILE).read_text())
    node, client = boot(lan, disk, bramble)
    found = facts(node)
    assert found == recorded, f"{found} differs from {recorded}"
    workload.check_serving([node.address])
    workload.check_note(client)
    workload.check_key(client)
    for path in MOUNTS:
        note = until(f"the note in {path}", lambda at=path: client.inside("files", f"cat {at}/note"))
        assert note == f"{workload.NOTE}\n", note
    node.cut_power()
    step("the data partition of the previous release is whole")
