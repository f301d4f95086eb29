"""Generates a client from the OpenAPI description with openapi-python-client, and uses it."""

import importlib
import pathlib
import subprocess
import sys
import tempfile
from types import ModuleType

DESCRIPTION = pathlib.Path(__file__).resolve().parents[4] / "docs/reference/openapi.json"


def generate(work: pathlib.Path) -> None:
    # The default hooks only format the code.
    (work / "config.json").write_text('{"post_hooks": []}')
    subprocess.run([sys.executable, "-m", "openapi_python_client", "generate", "--meta", "none",
                    "--path", DESCRIPTION, "--config", work / "config.json",
                    "--output-path", work / "bramble"], check=True)
    sys.path.insert(0, str(work))


def operation(name: str) -> ModuleType:
    return importlib.import_module(f"bramble.api.default.{name}")


def main(url: str) -> None:
    models = importlib.import_module("bramble.models")
    client = importlib.import_module("bramble").Client(url, raise_on_unexpected_status=True)

    [agent] = operation("list_agents").sync(client=client)
    assert isinstance(agent, models.AgentView) and agent.connected and agent.total.cpus > 0, agent
    [master] = operation("list_masters").sync(client=client)
    assert master.leader and master.name == agent.name, master

    settings = models.VolumeSettings(name="data", size="64M")
    created = operation("create_volume").sync(client=client, body=settings)
    assert isinstance(created, models.VolumeView) and created.reserved_bytes == 64 << 20, created
    grown = operation("change_volume").sync("data", client=client, body=models.VolumeSettings(size="128M"))
    assert grown.reserved_bytes == 128 << 20 and grown.state == models.VolumeState.KEPT, grown
    assert [volume.name for volume in operation("list_volumes").sync(client=client, usage=False)] == ["data"]
    missing = operation("get_volume").sync("other", client=client)
    assert isinstance(missing, models.ErrorResponse) and "other" in missing.message, missing

    for name in ("get_status", "get_usage", "list_os", "get_tunnels", "list_roles", "list_images"):
        response = operation(name).sync_detailed(client=client)
        assert response.status_code == 200 and response.parsed is not None, (name, response)


if __name__ == "__main__":
    with tempfile.TemporaryDirectory() as directory:
        generate(pathlib.Path(directory))
        main(sys.argv[1])
