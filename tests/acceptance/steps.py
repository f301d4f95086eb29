"""Running commands, waiting for conditions and reporting progress."""

import subprocess
import time

# Limits detect a hang on a busy host without KVM. They are not performance targets.
WAIT_SECONDS_MAX = 300
POLL_SECONDS = 1
BEGAN = time.monotonic()


def step(text):
    print(f"[{time.monotonic() - BEGAN:4.0f} s] {text}", flush=True)


def measured(name, value, target=None):
    """Adds a line to the acceptance report."""
    print(f"measured: {name}: {value}" + (f" (target: {target})" if target else ""), flush=True)


def attempt(*command, stdin="", seconds=WAIT_SECONDS_MAX, **options):
    """Runs a command and returns the finished process, whatever its exit code."""
    words = [str(word) for word in command]
    return subprocess.run(words, input=stdin, capture_output=True, text=True, timeout=seconds, **options)


def output_of(done):
    assert done.returncode == 0, f"{done.args} exited with {done.returncode}:\n{done.stdout}{done.stderr}"
    return done.stdout


def run(*command, **options):
    """Runs a command that must succeed and returns its output."""
    return output_of(attempt(*command, **options))


def until(what, look, good=bool, seconds=WAIT_SECONDS_MAX):
    """Polls `look` until its result is good, and returns that result. Fails after `seconds`.

    A guest's state produces no event on the host, so it is polled every POLL_SECONDS.
    """
    deadline = time.monotonic() + seconds
    while not good(seen := look()):
        assert time.monotonic() < deadline, f"timed out waiting for {what}; last result: {seen}"
        time.sleep(POLL_SECONDS)
    return seen


def fetch(url, *options, seconds=30):
    """The body of a successful response, or None."""
    done = attempt("curl", "-sf", "-m", seconds, *options, url)
    return done.stdout if done.returncode == 0 else None
