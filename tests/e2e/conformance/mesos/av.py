"""avmesos subscribes with credentials in the body, launches a task and kills it."""

import os
import sys
import threading

from avmesos.client import MesosClient

client = MesosClient(mesos_urls=[sys.argv[1]], frameworkName="av")
client.set_credentials("joe", "long-password")
drivers, launched, done = [], [], threading.Event()


def on_offers(offers):
    for offer in offers:
        if launched:
            offer.decline()
            continue
        launched.append(offer)
        resources = [{"name": name, "type": "SCALAR", "scalar": {"value": value}}
                     for name, value in [("cpus", 0.1), ("mem", 32)]]
        offer.accept([{"name": "žába", "task_id": {"value": "žába"}, "resources": resources,
                       "agent_id": offer.get_offer()["agent_id"], "command": {"value": "exec sleep 100"}}])


def on_update(update):
    status = update["status"]
    if status["state"] == "TASK_RUNNING":
        drivers[0].kill(status["agent_id"]["value"], status["task_id"]["value"])
    # The agent reconnects when the test gives it an address, which rescinds its offer.
    if status["state"] in ("TASK_LOST", "TASK_DROPPED"):
        launched.clear()
    if status["state"] == "TASK_KILLED":
        done.set()


client.on(MesosClient.SUBSCRIBED, drivers.append)
client.on(MesosClient.OFFERS, on_offers)
client.on(MesosClient.UPDATE, on_update)
threading.Thread(target=client.register, daemon=True).start()
assert done.wait(60), "the task was not killed"
drivers[0].tearDown()
os._exit(0)
