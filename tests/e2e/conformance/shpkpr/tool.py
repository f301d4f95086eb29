"""Run unmodified shpkpr with newer dependencies than it supports: `python3 tool.py apps deploy`.

It also imports packages that only its other commands use, some of which have no wheel for every platform.
"""

import collections
import functools
import sys
from unittest.mock import MagicMock

for name in ("chronos", "distutils", "distutils.version", "docker", "hvac", "yaml"):
    sys.modules[name] = MagicMock()
# Templates check whether a string has this type. None does, because app definitions are not HTML-escaped.
sys.modules["markupsafe"] = MagicMock(Markup=type("Markup", (str,), {}))

import shpkpr.marathon_lb.stats  # noqa: E402 (after what it depends on)
from shpkpr.cli.entrypoint import cli  # noqa: E402

# HAProxy 2 calls a column of its statistics "-", which is not a valid Python field name.
shpkpr.marathon_lb.stats.namedtuple = functools.partial(collections.namedtuple, rename=True)

cli(prog_name="shpkpr")
