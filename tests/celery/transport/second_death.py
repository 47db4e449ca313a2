"""For a prefork worker: let a stopped child run and die while the pool replaces another one."""

from __future__ import annotations

import os
import signal

from billiard.pool import ApplyResult

worker_pids = ApplyResult.worker_pids


def resume_and_outlive(result):
    """The pool calls this after it has read the pipes of the children that it found dead."""
    if result._write_to and not result.accepted():
        ApplyResult.worker_pids = worker_pids
        os.kill(result._write_to.pid, signal.SIGCONT)
        os.waitid(os.P_PID, result._write_to.pid, os.WEXITED | os.WNOWAIT)
    return worker_pids(result)


ApplyResult.worker_pids = resume_and_outlive
