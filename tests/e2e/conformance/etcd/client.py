"""python-etcd against the endpoint at its default address."""

import time
from concurrent.futures import ThreadPoolExecutor

import etcd

WORKERS, ROUNDS = 4, 5


def raises(kind, call, *arguments, **options):
    try:
        call(*arguments, **options)
    except kind:
        return True
    return False


client = etcd.Client(allow_reconnect=True)
assert client.machines == ["http://127.0.0.1:4001"], client.machines
assert client.leader["clientURLs"] == client.machines and len(client.members) == 1

first = client.write("/config/color", "blue")
assert client.read("/config/color", quorum=True).value == "blue"
assert raises(etcd.EtcdAlreadyExist, client.write, "/config/color", "red", prevExist=False)
assert raises(etcd.EtcdCompareFailed, client.test_and_set, "/config/color", "red", "green")
assert client.test_and_set("/config/color", "red", "blue").value == "red"
assert client.watch("/config", index=first.modifiedIndex + 1, recursive=True).value == "red"
assert raises(etcd.EtcdDirNotEmpty, client.delete, "/config", dir=True)
client.delete("/config", recursive=True)
assert raises(etcd.EtcdKeyNotFound, client.read, "/config/color")

client.write("/lease", "held", ttl=1000)
began = time.monotonic()
refreshed = client.refresh("/lease", ttl=1)
assert refreshed.value == "held"
assert client.watch("/lease", index=refreshed.modifiedIndex).action == "expire"
assert time.monotonic() - began >= 0.99, "the key expired early"


def count(_):
    """Increments a counter without a condition, so that only the lock prevents lost updates."""
    own = etcd.Client()
    for _ in range(ROUNDS):
        lock = etcd.Lock(own, "counter")
        assert lock.acquire(lock_ttl=300, timeout=120)
        own.write("/counter", int(own.read("/counter").value) + 1)
        lock.release()


client.write("/counter", 0)
with ThreadPoolExecutor(WORKERS) as pool:
    list(pool.map(count, range(WORKERS)))
assert client.read("/counter").value == str(WORKERS * ROUNDS)
