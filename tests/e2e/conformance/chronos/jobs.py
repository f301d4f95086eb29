"""Jobs through the PyPI client of Chronos, using the paths of both API versions.

usage: jobs.py URL
"""

import json
import sys
import time
import urllib.error
import urllib.request

import chronos

# Longest wait for anything expected, in seconds. Generous: the machine may be slow and shared.
PATIENCE = 60
URL = sys.argv[1]


def until(what, look):
    end = time.monotonic() + PATIENCE
    while not (found := look()):
        assert time.monotonic() < end, f"not seen within {PATIENCE} s: {what}"
        time.sleep(0.05)
    return found


def ask(method, path, body=None, status=200):
    """Send a request directly, because the client hides error details."""
    data = None if body is None else json.dumps(body).encode()
    request = urllib.request.Request(URL + path, data=data, method=method)
    try:
        with urllib.request.urlopen(request) as answer:
            got, text = answer.status, answer.read().decode()
    except urllib.error.HTTPError as error:
        got, text = error.code, error.read().decode()
    assert got == status, f"{method} {path}: {got} {text}"
    return text


def job(name, **more):
    return {"name": name, "command": "true", "owner": "", "disabled": False, "async": False, **more}


def all_client_methods(client):
    client.add(job("etl", schedule="R0/2014-01-01T00:00:00Z/PT60M", cpus="0.2"))
    client.add(job("report", parents=["etl"], command="exit 0"))
    etl, report = sorted(client.list(), key=lambda one: one["name"])
    assert etl["schedule"] == "R0/2014-01-01T00:00:00.000Z/PT60M" and etl["cpus"] == 0.2, etl
    assert etl["errorCount"] == 0 and etl["lastSuccess"] == "" and "parents" not in etl, etl
    assert report["parents"] == ["etl"] and "schedule" not in report, report
    assert [one["name"] for one in client.search(name="REP")] == ["report"]
    assert [one["name"] for one in client.search(command="exit")] == ["report"]
    assert client.scheduler_graph() == "node,etl,fresh,idle\nnode,report,fresh,idle\nlink,etl,report\n"
    zeros = [f"{part}thPercentile" for part in (75, 95, 98, 99)] + ["median", "mean", "count"]
    assert client.job_stat("etl") == {"histogram": dict.fromkeys(zeros, 0), "taskStatHistory": []}
    for which in ("75th", "95th", "98th", "99th", "median", "mean"):
        times = getattr(client, f"scheduler_stat_{which}")()
        assert times == [{"jobNameLabel": name, "time": 0} for name in ("etl", "report")], times
    assert {"version", "gauges"} <= client.metrics().keys()

    client.run("etl")
    count = "successCount"
    until("both runs", lambda: [one[count] for one in client.list()] == [1, 1])
    stat = client.job_stat("etl")
    assert stat["histogram"]["count"] == 1 and stat["taskStatHistory"][0]["status"] == "Success", stat
    client.update(job("etl", schedule="R/2099-01-01T00:00:00Z/P1D", command="sleep 1000"))
    client.run("etl")
    until("the run", lambda: "1 running" in client.scheduler_graph())
    client.delete_tasks("etl")
    until("its end", lambda: "running" not in client.scheduler_graph())
    client.delete("etl")
    # The dependent job inherits the deleted parent's schedule.
    assert client.list()[0]["schedule"] == "R/2099-01-01T00:00:00.000Z/P1D", client.list()
    client.delete("report")
    assert client.list() == []


def endpoints_without_client_methods(path, prefix):
    container = {"type": "DOCKER", "image": "tool"}
    first = job(f"{prefix}-a", schedule="R0//PT1H", container=container, command="",
                constraints=[["hostname", "LIKE", ".*"]], environmentVariables=[{"name": "A", "value": "b"}])
    ask("POST", f"{path}/iso8601", first, 204)
    ask("POST", f"{path}/dependency", job(f"{prefix}-b", parents=[f"{prefix}-a"]), 204)
    ask("PUT", f"{path}/job/{prefix}-a", status=204)
    until("both runs", lambda: ask("GET", f"{path}/jobs/summary").count('"success"') >= 2)
    assert f"marked job {prefix}-a as successful: true" == ask("PUT", f"{path}/job/success/{prefix}-a")
    assert '"leader":' in ask("GET", f"{path}/leader")
    assert "->" in ask("GET", f"{path}/graph/dot")
    shown = json.loads(ask("GET", f"{path}/job/{prefix}-a"))
    assert shown["container"]["image"] == "tool" and shown["constraints"] == first["constraints"], shown
    for method, place, body, told in (
        ("GET", "job/none", None, "Job 'none' not found"),
        ("PUT", "job/none", None, "Job 'none' not found"),
        ("POST", "iso8601", job("x", schedule="R/never/PT1H"), "schedule: invalid start time 'never'"),
        ("POST", "iso8601", job("x", schedule="R//P1D", scheduleTimeZone="No"), "scheduleTimeZone: "),
        ("POST", "dependency", job("x", parents=["none"]), "parent 'none' does not exist"),
        ("POST", "dependency", job(f"{prefix}-b", parents=[f"{prefix}-b"]), "would depend on itself"),
    ):
        error = json.loads(ask(method, f"{path}/{place}", body, 400))
        assert error["status"] == "Bad Request" and told in error["message"], error
    # Chronos 2 allowed spaces.
    spaced = job("with spaces", schedule="R0//PT1H")
    ask("POST", f"{path}/iso8601", spaced, 400 if prefix == "new" else 204)
    for name in (f"{prefix}-b", f"{prefix}-a"):
        ask("DELETE", f"{path}/job/{name}", status=204)
    if prefix == "old":
        ask("PUT", f"{path}/job/with%20spaces", status=204)
        until("its run", lambda: '"successCount":1' in ask("GET", f"{path}/job/with%20spaces"))
        ask("DELETE", f"{path}/job/with%20spaces", status=204)


def schedules_that_are_sent_again():
    shown = lambda: json.loads(ask("GET", "/v1/scheduler/job/again"))
    for repeats in ("R0", "R5", "R9", "R"):
        schedule = f"{repeats}/2099-01-31T00:00:00.000Z/P1M"
        ask("POST", "/v1/scheduler/iso8601", job("again", schedule=schedule), 204)
        assert shown()["schedule"] == schedule, shown()
    ask("DELETE", "/v1/scheduler/job/again", status=204)


def runs_that_report():
    last = lambda: json.loads(ask("GET", "/scheduler/job/stat/far"))["taskStatHistory"][0]
    own = lambda name: json.loads(ask("GET", f"/v1/bramble/jobs/{name}"))
    ask("POST", "/scheduler/iso8601", job("far", schedule="R0//P1D", **{"async": True}), 204)
    ask("POST", "/scheduler/dependency", job("after", parents=["far"]), 204)
    for code, status in ((3, "Fail"), (0, "Success")):
        ask("PUT", "/scheduler/job/far", status=204)
        until("the end of its command", lambda: own("far")["runs"][0]["state"] == "unreported")
        assert own("after")["runs"] == []
        task = last()["taskId"]
        for _ in range(2):
            more = {"numAdditionalElementsProcessed": 5}
            ask("POST", f"/scheduler/job/far/task/{task}/progress", more, 204)
            ask("PUT", f"/scheduler/task/{task}", {"statusCode": code}, 204)
        assert (last()["status"], last()["numElementsProcessed"]) == (status, 10), last()
    until("the dependent job", lambda: own("after")["successes"] == 1)
    assert (own("far")["successes"], own("far")["errors"]) == (1, 1), own("far")
    assert "statusCode: must be" in ask("PUT", f"/scheduler/task/{task}", {}, 400)
    assert "$mesos_task_id" in ask("PUT", "/scheduler/task/none", {"statusCode": 0}, 400)
    for name in ("after", "far"):
        ask("DELETE", f"/scheduler/job/{name}", status=204)


HOST = URL.removeprefix("http://")
for version in ("v1", None):
    all_client_methods(chronos.connect(HOST, scheduler_api_version=version))
endpoints_without_client_methods("/v1/scheduler", "new")
endpoints_without_client_methods("/scheduler", "old")
schedules_that_are_sent_again()
runs_that_report()
print("all Chronos API checks passed")
