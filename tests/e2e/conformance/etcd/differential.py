"""Send the same random requests to bramble and to etcd, and compare the responses.

usage: differential.py BRAMBLE_PORT ETCD_PORT

Indexes are compared relative to each server's first index. Times are not compared.
"""

import http.client
import json
import random
import re
import sys
from collections import Counter
from urllib.parse import quote, urlencode

SEEDS, REQUESTS = 6, 500
NAMES = ["a", "b", "a-b", "_h", "\u00e9 x"]
VALUES = ["", "1", "2", "a&b=c", '\u20ac\n"<']
HEADERS = ["Content-Type", "Allow"]
PRESENT_HEADERS = ["X-Etcd-Cluster-Id", "X-Etcd-Index", "X-Raft-Index", "X-Raft-Term"]
BAD = [
    ("ttl", "x"),
    ("ttl", "-1"),
    ("prevIndex", "x"),
    ("waitIndex", "-"),
    ("recursive", "yes"),
    ("dir", ""),
    ("prevExist", "2"),
    ("prevValue", ""),
    ("refresh", "no"),
    ("sorted", "x"),
    ("quorum", "x"),
]


class Server:
    def __init__(self, port):
        self.port, self.connection = port, http.client.HTTPConnection("127.0.0.1", port, timeout=60)
        self.base = self.index = 0

    def start(self, root):
        self.base = 0
        self.call("PUT", root, {"dir": "true"}, False)
        self.base, self.index = self.index - 1, 1

    def target(self, key, fields):
        absolute = {
            name: value + self.base if isinstance(value, int) else value for name, value in fields.items()
        }
        return "/v2/keys" + quote(key), urlencode(absolute, safe="%")

    def call(self, method, key, fields, is_form):
        path, query = self.target(key, fields)
        if is_form:
            self.connection.request(
                method, path, query, {"Content-Type": "application/x-www-form-urlencoded"}
            )
        else:
            self.connection.request(method, f"{path}?{query}")
        response = self.connection.getresponse()
        if response.status < 300:
            self.index = int(response.headers["X-Etcd-Index"]) - self.base
        return self.describe(response)

    def watch(self, key, fields):
        """Returns once the watch is established."""
        connection = http.client.HTTPConnection("127.0.0.1", self.port, timeout=60)
        connection.request(
            "GET", "?".join(self.target(key, {"wait": "true", **fields})), headers={"Connection": "close"}
        )
        return connection.getresponse()

    def describe(self, response):
        text = response.read().decode()
        is_json = text and response.headers["Content-Type"] == "application/json"
        index = int(response.headers.get("X-Etcd-Index", 0))
        return {
            "status": response.status,
            "body": self.relative(json.loads(text)) if is_json else text,
            "index": index and index - self.base,
            **{name: response.headers[name] for name in HEADERS},
            "headers": [name for name in PRESENT_HEADERS if name in response.headers],
        }

    def relative(self, value, name=""):
        if isinstance(value, dict):
            return {name: self.relative(item, name) for name, item in value.items()}
        if isinstance(value, list):
            return [self.relative(item) for item in value]
        if name in ("modifiedIndex", "createdIndex", "index"):
            return value and value - self.base
        if name in ("key", "cause"):
            value = re.sub(r"\d{20}", lambda it: f"#{int(it[0]) - self.base}", value)
            return re.sub(r"\[(\d+) != (\d+)]$", "[index]", value)
        return True if name in ("ttl", "expiration") else value


def random_request(rng, root, index):
    key = "/".join([root, *rng.choices(NAMES, k=rng.choice([1, 1, 2, 2, 3]))]) + rng.choice(["", "", "", "/"])
    method = rng.choices(["GET", "HEAD", "PUT", "POST", "DELETE", "PATCH"], [20, 2, 50, 5, 20, 1])[0]
    options = {
        "GET": [(1, "sorted", "true"), (0.5, "recursive", "true"), (0.2, "quorum", "true")],
        "PUT": [
            (0.8, "value", rng.choice(VALUES)),
            (0.3, "ttl", rng.choice(["1000", "1000", ""])),
            (0.15, "dir", "true"),
            (0.3, "prevExist", rng.choice(["true", "false"])),
            (0.15, "prevValue", rng.choice(VALUES[1:])),
            (0.1, "prevIndex", max(1, index - rng.randrange(4))),
            (0.1, "refresh", "true"),
            (0.05, "noValueOnSuccess", "true"),
        ],
        "POST": [(0.8, "value", rng.choice(VALUES)), (0.3, "ttl", "1000"), (0.1, "dir", "true")],
        "DELETE": [
            (0.3, "dir", "true"),
            (0.3, "recursive", "true"),
            (0.15, "prevValue", rng.choice(VALUES[1:])),
            (0.1, "prevIndex", max(1, index - rng.randrange(4))),
        ],
    }.get(method, [])
    fields = {
        name: value for chance, name, value in [*options, (0.03, *rng.choice(BAD))] if rng.random() < chance
    }
    if "refresh" in fields and rng.random() < 0.8:
        fields.pop("value", None)
        fields["ttl"] = "1000"
    return method, key, fields, method in ("PUT", "POST") and rng.random() < 0.5


def run(servers, seed, seen):
    rng, root, watches = random.Random(seed), f"/s{seed}", []

    def compare(request, responses):
        assert responses[0] == responses[1], (
            f"seed {seed}: {request}\nbramble: {responses[0]}\netcd:    {responses[1]}"
        )
        body = responses[0]["body"]
        seen[isinstance(body, dict) and (body.get("action") or body["errorCode"])] += 1

    def send(*request):
        compare(request, [server.call(*request) for server in servers])

    for server in servers:
        server.start(root)
    for _ in range(REQUESTS):
        request = random_request(rng, root, servers[0].index)
        send(*request)
        if rng.random() < 0.1:
            fields = {"recursive": rng.choice(["true", "false"])}
            # When etcd replays its history, it mistakes the removal of /a for that of /a-b.
            if rng.random() < 0.5 and "a-b" not in request[1]:
                fields["waitIndex"] = max(1, servers[0].index + rng.randrange(-20, 5))
            key = request[1].rstrip("/")
            watches.append((key, fields, [server.watch(key, fields) for server in servers]))
    # Random requests rarely guess the current value.
    send("PUT", f"{root}/swap", {"value": "1"}, False)
    send("PUT", f"{root}/swap", {"value": "2", "prevValue": "1"}, False)
    for malformed in ("100%", "%zz", "%4", "%%41"):
        send("PUT", f"{root}/swap", {"value": malformed, "ttl": "1000"}, seed % 2 == 0)
    send("GET", root, {"recursive": "true", "sorted": "true"}, False)
    # End every watch with a change of its own key, at an index that no watch is still waiting for.
    for key in [f"{root}/pad"] * 5 + [watch[0] for watch in watches]:
        send("DELETE", "/".join(key.split("/")[:3]), {"recursive": "true"}, False)
        send("PUT", key, {"value": "end"}, False)
    for key, fields, responses in watches:
        compare(
            ("watch", key, fields),
            [server.describe(it) for server, it in zip(servers, responses, strict=True)],
        )


def main():
    servers, seen = [Server(int(port)) for port in sys.argv[1:]], Counter()
    for seed in range(SEEDS):
        run(servers, seed, seen)
    for request in [
        ("PUT", "/", {"value": "x"}, False),
        ("DELETE", "/", {"recursive": "true"}, False),
        ("GET", "/s0", {"wait": "true", "waitIndex": "1"}, False),
    ]:
        errors = [server.call(*request) for server in servers]
        assert len({(it["status"], it["body"]["errorCode"], it["body"]["message"]) for it in errors}) == 1, (
            errors
        )
    expected = {
        "get",
        "set",
        "create",
        "update",
        "compareAndSwap",
        "delete",
        "compareAndDelete",
        100,
        101,
        102,
        104,
        105,
        108,
        201,
        202,
        203,
        209,
        210,
        211,
        212,
    }
    assert expected <= set(seen), f"never seen: {expected - set(seen)}"
    print(dict(seen))


main()
