"""Time out handlers in libraries, and check their results and the requests that a server got."""

from __future__ import annotations

import subprocess
import sys
from collections import Counter
from contextlib import contextmanager
from itertools import cycle, islice
from random import Random

from django_pgjobs import enqueue_many
from tests.interruptions import stand_in
from tests.interruptions.library_jobs import INSTALLED, NEXT_JOBS, TIMED

#: The pool of each handler of a wave. They all use the same library.
WAVE = ["threads"] * 4 + ["processes"]


@contextmanager
def serving(log):
    command = [sys.executable, stand_in.__file__, str(log)]
    with subprocess.Popen(command, stdout=subprocess.PIPE) as server:
        try:
            yield f"http://127.0.0.1:{int(server.stdout.readline())}"
        finally:
            server.kill()


def play(player, timeouts, seed):
    """Yield a description of each fault."""
    random = Random(seed)
    log = player.folder / "requests"
    log.touch()
    with serving(log) as url:
        shared = {"url": url, "folder": str(player.folder)}
        player.start()
        yield from use_all(player, shared)
        for library in islice(cycle(INSTALLED), timeouts // len(WAVE)):
            names = [f"{random.choice(['slow', 'fast'])}{random.getrandbits(48)}" for _ in WAVE]
            handles = enqueue_many(
                TIMED[pool].prepare(library=library, name=name, **shared)
                for pool, name in zip(WAVE, names, strict=True)
            )
            yield from player.wait_for("timeout", [handle.id for handle in handles])
            for file in (player.folder / name for name in names):
                # On a busy machine, the timeout may pass before the handler begins.
                seen = file.read_text().splitlines() if file.exists() else ["JobTimeout"]
                if [line for line in seen if line != "started"] != ["JobTimeout"]:
                    yield f"a handler that uses {library} saw {seen}"
        yield from use_all(player, shared)
    for request, times in Counter(log.read_text().splitlines()).items():
        # A request that was cut off has no body.
        if request and times > 1:
            yield f"the server got this request {times} times: {request}"


def use_all(player, shared):
    """Check that the shared clients work, in the threads and in both processes."""
    pools = ["threads", "processes", "processes"]
    handles = enqueue_many(NEXT_JOBS[pool].prepare(**shared) for pool in pools)
    return player.wait_for("completed", [handle.id for handle in handles])
