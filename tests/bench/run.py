#!/usr/bin/env python3
"""Measures bramble on this machine, and prints each result beside its target. Run by `make bench`.

Everything happens in a network namespace and in temporary directories, which are removed at the end. The
exit status is 1 only if a benchmark could not finish.
"""

import argparse
import importlib
import os
import pathlib
import signal
import sys
import tempfile
import traceback

# Keep bytecode out of the source tree.
sys.dont_write_bytecode = True
from results import Result, Run, Skipped  # noqa: E402
from sandbox import loopback_only  # noqa: E402

# Each is a module whose `measure` takes a `Run` and yields results.
BENCHMARKS = ("nomad", "docker", "compose", "failover", "gateway", "kv", "slow", "cold_boot", "one_thing",
              "logs", "versions", "metered")


def has_finished(name: str, binary: str, quick: bool) -> bool:
    with tempfile.TemporaryDirectory(prefix="bramble-bench-", ignore_cleanup_errors=True) as root:
        try:
            with loopback_only():
                for result in importlib.import_module(name).measure(Run(binary, pathlib.Path(root), quick)):
                    print(result, flush=True)
        except Skipped as reason:
            print(f"{name} was skipped: {reason}", flush=True)
        except Exception:
            print(f"{name} has FAILED:\n{traceback.format_exc()}", flush=True)
            return False
    return True


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("binary", type=os.path.abspath)
    parser.add_argument("--quick", action="store_true", help="a smoke test, whose figures mean nothing")
    parser.add_argument("--only", nargs="+", choices=BENCHMARKS, default=BENCHMARKS)
    options = parser.parse_args()
    # Stop the nodes and their tasks on SIGTERM, as on Ctrl-C.
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    print(Result("Size of the binary", os.path.getsize(options.binary) / 1e6, "MB", at_most=38), flush=True)
    failed = [name for name in options.only if not has_finished(name, options.binary, options.quick)]
    return 1 if failed else 0


sys.exit(main())
