"""Run the unmodified DC/OS CLI on a newer Python than it supports: `python3 dcos.py node --json`.

The CLI uses standard library aliases that were removed after Python 3.9, and imports packages that
only its commands for DC/OS services need.
"""

import collections
import collections.abc
import sys
import types

for name in ("Callable", "Iterable", "Mapping", "MutableMapping", "Sequence"):
    setattr(collections, name, getattr(collections.abc, name))


def unused(name: str, *members: str) -> None:
    """Stub a package whose members are imported but never used."""
    module = types.ModuleType(name)
    for member in members:
        setattr(module, member, None)
    sys.modules[name] = module


unused("pager")
unused("sseclient", "SSEClient")
unused("cryptography", "x509")
unused("cryptography.hazmat")
unused("cryptography.hazmat.backends", "default_backend")
unused("cryptography.hazmat.primitives", "hashes")

# The directory of this file comes first, and holds a module of the same name.
sys.path.pop(0)
from dcoscli.main import main  # noqa: E402 (after what it depends on)

sys.argv[0] = "dcos"
sys.exit(main())
