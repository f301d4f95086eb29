"""Exceed each limit of the host's key space. The node allows 20 writes per second."""

import http.client
import json
from urllib.parse import urlencode


def send(method, path, **form):
    connection = http.client.HTTPConnection("127.0.0.1", 4001, timeout=60)
    connection.request(
        method, "/v2/keys" + path, urlencode(form), {"Content-Type": "application/x-www-form-urlencoded"}
    )
    return connection, connection.getresponse()


def call(method, path, **form):
    connection, response = send(method, path, **form)
    body = json.loads(response.read())
    connection.close()
    return response.status, body.get("cause", "")


def refused(response, status, words):
    assert response[0] == status and words in response[1], response


def cluster_api_responds():
    connection = http.client.HTTPConnection("127.0.0.1", 8080, timeout=60)
    connection.request("GET", "/v2/apps")
    assert connection.getresponse().status == 200


refused(call("PUT", "/" + "k" * 1024, value="v"), 413, "limit is 1024")
refused(call("PUT", "/d" * 33, value="v"), 413, "limit is 32")
refused(call("PUT", "/big", value="v" * (256 * 1024 + 1)), 413, "limit is 262144")
assert call("PUT", "/big", value="\0" * 256 * 1024)[0] == 201

watchers = [send("GET", "/w?wait=true") for _ in range(200)]
assert all(response.status == 200 for _, response in watchers)
refused(call("GET", "/w?wait=true"), 429, "200 watchers")
idle = []
while (sent := send("GET", "/none"))[1].status == 404:
    idle.append(sent)
    assert len(idle) <= 56
refused((sent[1].status, json.loads(sent[1].read())["cause"]), 429, "256 connections")
cluster_api_responds()
# A closed connection frees its place, even while its watch is pending.
for connection, response in idle + watchers[1:]:
    response.close()
    connection.close()
while (sent := send("GET", "/w?wait=true"))[1].status == 429:
    sent[0].close()
while call("PUT", "/w", value="woken")[0] == 429:
    pass
assert [json.loads(it.read())["node"]["value"] for _, it in (watchers[0], sent)] == ["woken"] * 2

for method, form, words in [
    ("PUT", {"value": "v" * 100_000}, "20 writes per second"),
    ("GET", {}, "reads per second"),
]:
    path = "/big" if method == "GET" else "/other"
    responses = (call(method, path, **form) for _ in range(2000))
    refused(next(it for it in responses if it[0] >= 300), 429, words)
    cluster_api_responds()
