"""Python imports this in each process that a test starts, because it is on ``PYTHONPATH``.

It spares the process much of its fixed cost: compiling the methods of some 300 dataclasses at each
start, and collecting garbage during imports and at exit.
"""

from __future__ import annotations

import atexit
import dataclasses
import gc
import marshal
import os
import sys
from contextlib import suppress
from pathlib import Path

CACHE = Path(__file__).with_name("__pycache__") / f"dataclasses.{sys.implementation.cache_tag}"


def read_cache():
    """Return marshaled code by its source."""
    try:
        return marshal.loads(CACHE.read_bytes())  # noqa: S302
    except (OSError, EOFError, ValueError):
        return {}


def exec_cached(source, *namespaces):
    if source not in compiled:
        code = compile(source, "<string>", "exec", dont_inherit=True)
        compiled[source] = added[source] = marshal.dumps(code)
    exec(marshal.loads(compiled[source]), *namespaces)  # noqa: S102, S302


def write_cache():
    if added and not sys.dont_write_bytecode:
        # Under another name first, because other processes may be reading it.
        draft = CACHE.with_name(f"{CACHE.name}.{os.urandom(8).hex()}")
        with suppress(OSError):
            draft.write_bytes(marshal.dumps(read_cache() | added))
            draft.replace(CACHE)


compiled, added = read_cache(), {}
# That module generates source code, and finds this before the built-in function.
dataclasses.exec = exec_cached
atexit.register(write_cache)
atexit.register(gc.freeze)
# tox uses the development mode, so its tests of each interpreter collect as often as a site does.
if not sys.flags.dev_mode:
    gc.set_threshold(100_000)
