"""Start a child that calls one function: a process of a pool, or a supervisor's worker.

A child is a new interpreter. With ``--preload``, it is a fork of the *template*, a process that
has already imported the project and runs no jobs. The alternatives don't work:

- a fork of the worker: the child inherits the locks of all threads, which may never be released.
- multiprocessing's forkserver: it doesn't check what the project's imports have left open.
- multiprocessing's spawn: it imports the main module again and starts an extra process. Also, its
  children either can't have children of their own or are waited for at exit.
"""

from __future__ import annotations

import subprocess
import sys
from typing import TypeAlias

from .preload.client import ForkedProcess, template
from .preload.messages import Descriptor
from .startup import child_environment, send_databases

ChildProcess: TypeAlias = "subprocess.Popen[bytes] | ForkedProcess"


def start_process(
    function: str, *args: int | str, label: str, is_worker: bool = False
) -> ChildProcess:
    """Call a function in a process with its own group, so that its children are killed with it.

    Args:
        function: ``package.module:name``.
        args: Its arguments. The child inherits each ``Descriptor``.
        label: Shown by ``ps``.
        is_worker: The child has a pool of its own, and shuts down gracefully if this process dies.

    Raises:
        ImproperlyConfigured: The child would not be able to find the settings.
        OSError: The child could not be started.
    """
    forked = template.fork(function, args, label=label, is_worker=is_worker)
    return forked or _start_interpreter(function, args, label)


def _start_interpreter(
    function: str, args: tuple[int | str, ...], label: str
) -> subprocess.Popen[bytes]:
    """Start an interpreter with this process's options, path and environment."""
    module, _, name = function.partition(":")
    # The label is a bare string that does nothing, so that ps shows it first.
    code = (
        f"{label!r}; import sys; sys.path[:] = {sys.path!r}; "
        f"from {module} import {name}; {name}(*{args!r})"
    )
    # Pass on -W, -X, -O, -I and similar options, as multiprocessing does.
    flags: list[str] = subprocess._args_from_interpreter_flags()  # type: ignore[attr-defined]
    child = subprocess.Popen(
        [sys.executable, *flags, "-c", code],
        stdin=subprocess.PIPE,
        pass_fds=[arg for arg in args if isinstance(arg, Descriptor)],
        env=child_environment(),
        process_group=0,
    )
    send_databases(child)
    return child
