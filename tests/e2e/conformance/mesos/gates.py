"""Tasks that run for 90 seconds, and then end when the test creates a file."""

import pathlib
import time

# The duration is part of the test: it exceeds the API's idle timeout.
SECONDS = 90


def work(directory, framework, gate):
    time.sleep(SECONDS)
    pathlib.Path(directory, f"ready-{framework}-{gate}").touch(exist_ok=False)
    # Polls for the file. The test's timeout bounds the wait.
    while not pathlib.Path(directory, f"open-{gate}").exists():
        time.sleep(0.1)
    return gate
