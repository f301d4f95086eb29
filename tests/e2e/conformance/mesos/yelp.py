"""Yelp's task-processing runs containers, and reads their output from the sandbox."""

import os
import sys
import threading

from task_processing.runners.sync import Sync
from task_processing.task_processor import TaskProcessor

processor = TaskProcessor()
processor.load_plugin(provider_module="task_processing.plugins.mesos")
address = sys.argv[1].removeprefix("http://")
mesos = processor.executor_from_config("mesos_task", {"mesos_address": address, "role": "*"})
printed = threading.Event()
logging = processor.executor_from_config("logging", {
    "downstream_executor": mesos, "handler": lambda _, line, stream: "hello" in line and printed.set()})
runner = Sync(logging)
for command, succeeds in [("echo hello; sleep 1", True), ("exit 1", False)]:
    result = runner.run(mesos.TASK_CONFIG_INTERFACE(image="tool", cmd=command, use_cached_image=True))
    assert result.success == succeeds, result
assert printed.wait(60), "the output was not read"
mesos.driver.stop()
os._exit(0)
