"""A pymesos scheduler and its executor, without retries: long_pymesos.py DIRECTORY GATE..."""

import pathlib
import sys
import threading

import gates
from pymesos import Executor, MesosExecutorDriver, MesosSchedulerDriver, Scheduler, decode_data, encode_data

DIRECTORY, *GATES = sys.argv[1:]


class Runner(Executor):
    def launchTask(self, driver, task):
        def run():
            driver.sendStatusUpdate({"task_id": task["task_id"], "state": "TASK_RUNNING"})
            result = encode_data(gates.work(DIRECTORY, "pymesos", task["name"]).encode())
            driver.sendStatusUpdate({"task_id": task["task_id"], "state": "TASK_FINISHED", "data": result})

        threading.Thread(target=run, daemon=True).start()


class Launcher(Scheduler):
    def __init__(self):
        self.waiting, self.results = list(GATES), {}

    def resourceOffers(self, driver, offers):
        command = {"value": f"exec {sys.executable} -B {DIRECTORY}/long_pymesos.py {DIRECTORY}"}
        resources = [{"name": name, "type": "SCALAR", "scalar": {"value": value}}
                     for name, value in (("cpus", 0.1), ("mem", 64))]
        for offer in offers:
            tasks = [{"name": gate, "task_id": {"value": gate}, "agent_id": offer["agent_id"],
                      "resources": resources,
                      "executor": {"executor_id": {"value": "runner"}, "command": command}}
                     for gate in self.waiting]
            self.waiting = []
            driver.launchTasks(offer["id"], tasks)
        driver.suppressOffers()

    def statusUpdate(self, driver, update):
        gate = update["task_id"]["value"]
        if "uuid" in update:
            driver.acknowledgeStatusUpdate(update)
        if update["state"] != "TASK_RUNNING":
            self.results[gate] = (update["state"], decode_data(update.get("data", "")).decode())
            pathlib.Path(DIRECTORY, f"result-{gate}").touch()
        if len(self.results) == len(GATES):
            driver.stop()


if GATES:
    launcher = Launcher()
    framework = {"name": "pymesos", "user": "root", "role": "toil"}
    MesosSchedulerDriver(launcher, framework, "localhost:8080", implicit_acknowledgements=False).run()
    assert launcher.results == {gate: ("TASK_FINISHED", gate) for gate in GATES}, launcher.results
else:
    MesosExecutorDriver(Runner()).run()
