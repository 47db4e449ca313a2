"""GIL contention: warn of the jobs whose Python code slows the other threads of a worker.

The worker regularly samples the stacks of its handler threads. During a sample, each of them is
stopped where it gave up the GIL:

- A thread that waits, or runs C code without the GIL, is in the middle of a call. It is harmless.
- A thread at the end of a loop or the start of a function was *preempted*: Python took the GIL
  from it, after it had kept another thread waiting for a whole switch interval.

A job that is often found preempted is CPU-bound. Measuring a thread's CPU time instead could not
tell Python code from C code that runs without the GIL.

Free-threaded Python has no such contention, until an import turns the GIL on. That is logged too.
"""

from __future__ import annotations

import logging
import re
import sys
from collections import deque
from collections.abc import Mapping
from dis import opmap
from time import perf_counter
from typing import Final

from ..attempts import Attempt
from ..frames import innermost_frames
from ..run.handler_call import call
from ..run.outcomes.reporting import log_in_thread
from ..run.stacks import is_inside
from ..watchdog import IS_FREE_THREADED

#: The instructions at which a thread gives up the GIL only if it has to.
_PREEMPTIONS: Final = frozenset(
    code for name, code in opmap.items() if name == "RESUME" or "JUMP_BACKWARD" in name
)

#: A job gets a warning when this many of the recent checks have found it preempted.
_WARN_AFTER_SAMPLES: Final = 5
_RECENT_CHECKS: Final = 30

#: Seconds that a handler must have run. A thread is also preempted in a series of tiny jobs.
_SHORTEST_RUN: Final = 0.1

_MESSAGE: Final = (
    "Job %s is CPU-bound: its Python code holds the GIL and slows down this worker's other jobs. "
    'Run it in the process pool, with @job(pool="processes") or pgjobs_worker --pool processes.'
)

#: Free-threaded Python also turns the GIL on while it loads any C extension, which can take a few
#: seconds. After this many checks in a row, it is on for good.
_TURNED_ON_AFTER: Final = 5

_TURNED_ON_MESSAGE: Final = (
    "An import has turned the GIL on, so this worker's threads share one CPU. Install a version "
    "of that C extension for free-threaded Python, or serve its jobs with another worker. "
    "module=%s"
)

#: Finds the module's name in Python's own warning.
_MODULE: Final = re.compile(r"\(GIL\) has been enabled to load module '(.+?)'")


class GilMonitor:
    """Samples the threads of handlers, and warns once for each job name."""

    def __init__(self) -> None:
        self._recent_samples: deque[set[str]] = deque(maxlen=_RECENT_CHECKS)
        self._warned_names: set[str] = set()
        self._checks_with_gil = 0

    def check(self, running: Mapping[int, Attempt]) -> None:
        """Take one sample of these attempts, which are given by thread."""
        self._warn_if_gil_turned_on()
        names = _find_preempted(running)
        self._recent_samples.append(names)
        for name in names - self._warned_names:
            if sum(name in sample for sample in self._recent_samples) >= _WARN_AFTER_SAMPLES:
                self._warned_names.add(name)
                log_in_thread(logging.WARNING, _MESSAGE, name)

    def _warn_if_gil_turned_on(self) -> None:
        # With PYTHON_GIL=1, which sets this flag, the GIL is on by choice.
        if not IS_FREE_THREADED or getattr(sys.flags, "gil", None):
            return
        self._checks_with_gil = self._checks_with_gil + 1 if _is_gil_on() else 0
        if self._checks_with_gil == _TURNED_ON_AFTER:
            log_in_thread(logging.WARNING, _TURNED_ON_MESSAGE, _find_module_needing_gil())


def _is_gil_on() -> bool:
    return bool(getattr(sys, "_is_gil_enabled", lambda: True)())


def _find_module_needing_gil() -> str:
    """Return the module that turned the GIL on, from the warnings that Python remembers.

    The import may have happened before the worker started.
    """
    past_warnings = getattr(sys.modules.get("importlib._bootstrap"), "__warningregistry__", {})
    for key in past_warnings.copy():
        if isinstance(key, tuple) and (match := _MODULE.search(key[0])):
            return match[1]
    return "unknown"


def _find_preempted(running: Mapping[int, Attempt]) -> set[str]:
    if not running or not _is_gil_on():
        return set()
    now = perf_counter()
    job_names = set()
    for ident, frame in innermost_frames().items():
        attempt = running.get(ident)
        if attempt is None or now - (attempt.started_at or now) < _SHORTEST_RUN:
            continue
        instruction = frame.f_code.co_code[frame.f_lasti]
        # The thread must be in the call of the handler, and not in the worker's code around it.
        if instruction in _PREEMPTIONS and is_inside(ident, call.__code__):
            job_names.add(attempt.job.job_name)
    return job_names
