"""Start ``python -m django`` by forking an interpreter that has already done the common imports.

That saves about a third of a process test's CPU time. The interpreter has read no settings, and
has no threads or connections. Each process is orphaned at once and pytest adopts it, so signals,
exit codes and ``wait()`` work as for any child. Set ``PGJOBS_COLD_STARTS`` to turn this off.
"""

from __future__ import annotations

import atexit
import ctypes
import gc
import json
import os
import runpy
import subprocess
import sys
import threading
from functools import cache
from importlib import import_module
from pathlib import Path

PRELOADED = [
    "django.core.management",
    "django.contrib.admin",
    "django.contrib.auth",
    "django.template.defaulttags",
    "django.db.migrations.loader",
    "environ",
    "psycopg",
    "django_pgjobs",
    "django_pgjobs.worker.worker",
]

#: Variables that the interpreter, the linker or the allocator reads before any of our code runs.
_READ_AT_START = ("PYTHON", "LD_", "MALLOC_", "GLIBC_", "LC_", "LANG", "TZ")
_PR_SET_CHILD_SUBREAPER = 36
_ENVIRONMENT = {**os.environ, "PYTHONUNBUFFERED": "1"}
_lock = threading.Lock()


def can_fork(environment):
    """Return False if a process with this environment needs an interpreter of its own."""
    changed = {name for name, _ in environment.items() ^ _ENVIRONMENT.items()}
    if any(name.startswith(_READ_AT_START) for name in changed):
        return False
    return sys.platform == "linux" and "PGJOBS_COLD_STARTS" not in environment


class WarmProcess(subprocess.Popen):
    """A management command that writes to the file ``log``."""

    def __init__(self, command, *, env, log):
        self._request = json.dumps([command, env, str(log)])
        super().__init__(command)

    def _execute_child(self, *args):
        prctl = ctypes.CDLL(None).prctl
        with _lock:
            interpreter = _warm_interpreter()
            # Only for now, or pytest would also adopt the orphans that tests expect to be gone.
            prctl(_PR_SET_CHILD_SUBREAPER, 1, 0, 0, 0)
            try:
                print(self._request, file=interpreter.stdin, flush=True)
                self.pid = int(interpreter.stdout.readline())
            finally:
                prctl(_PR_SET_CHILD_SUBREAPER, 0, 0, 0, 0)
        self._child_created = True


@cache
def _warm_interpreter():
    interpreter = subprocess.Popen(
        [sys.executable, "-m", __name__],
        cwd=Path(__file__).parent.parent,
        env=_ENVIRONMENT,
        stdin=subprocess.PIPE,
        stdout=subprocess.PIPE,
        text=True,
    )
    atexit.register(interpreter.communicate)
    # It has done its imports.
    interpreter.stdout.readline()
    return interpreter


def _fork_for_each_request():
    """Return a request in each new process, and exit when there are no more."""
    os.write(1, b"\n")
    for line in sys.stdin:
        if os.fork() == 0:
            pid = os.fork()
            if pid == 0:
                return json.loads(line)
            os.write(1, b"%d" % pid)
            os._exit(0)
        os.wait()
        # Only now is the process pytest's child.
        os.write(1, b"\n")
    sys.exit()


def _run_command(command, environment, log):
    with open(os.devnull) as nothing, open(log, "ab") as output:
        for number, file in enumerate([nothing, output, output]):
            os.dup2(file.fileno(), number)
    os.environ.clear()
    os.environ.update(environment)
    sys.argv[1:] = command
    sys.orig_argv[1:] = ["-m", "django", *command]
    runpy.run_module("django", run_name="__main__", alter_sys=True)


if __name__ == "__main__":
    # An import that reads the settings must fail.
    os.environ.pop("DJANGO_SETTINGS_MODULE", None)
    for name in PRELOADED:
        import_module(name)
    gc.freeze()
    _run_command(*_fork_for_each_request())
