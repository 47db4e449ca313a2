"""What a fork of a worker does not inherit. Each case has its own process, for the hooks."""

from __future__ import annotations

import os
import subprocess
import sys

import pytest

from tests.fixtures.database import url_of
from tests.fixtures.workers import PATIENCE, ROOT

pytestmark = pytest.mark.slow

START = """
import io, logging, os, select, signal, socket, sys, threading
from django.db import connection
from django_pgjobs.worker.forks import isolate_forks

def exit_code_of(work):
    if not (pid := os.fork()):
        signal.alarm(30)
        os._exit(int(work() or 0))
    return os.waitstatus_to_exitcode(os.waitpid(pid, 0)[1])
"""

#: A signal in the child must not wake the parent's event loop. A job's own handler is inherited.
SIGNALS = """
isolate_forks()
received, wakeup = socket.socketpair()
wakeup.setblocking(False)
signal.set_wakeup_fd(wakeup.fileno())
signal.signal(signal.SIGTERM, lambda *args: os._exit(7))
assert exit_code_of(lambda: signal.raise_signal(signal.SIGTERM)) == 7
assert not select.select([received], [], [], 0)[0]
assert not signal.pthread_sigmask(signal.SIG_BLOCK, [])
"""

#: A signal that arrives before the child has reset its handlers must not be lost.
EARLY_SIGNAL = """
os.register_at_fork(after_in_child=lambda: signal.raise_signal(signal.SIGTERM))
signal.signal(signal.SIGTERM, lambda *args: None)
isolate_forks()
assert exit_code_of(int) == -signal.SIGTERM
"""

#: Another thread is in the middle of a log line.
LOCKED_STREAM = """
class Slow(io.RawIOBase):
    def writable(self):
        return True

    def write(self, data):
        if os.getpid() == parent:
            writing.set()
            done.wait()
        return len(data)

parent, writing, done = os.getpid(), threading.Event(), threading.Event()
logger = logging.getLogger("slow")
logger.addHandler(logging.StreamHandler(io.TextIOWrapper(io.BufferedWriter(Slow()))))
isolate_forks()
threading.Thread(target=logger.error, args=["parent"]).start()
writing.wait()
exit_code = exit_code_of(lambda: logger.error("child"))
done.set()
assert exit_code == 0
"""

POOL = """
def backend_pid():
    with connection.cursor() as cursor:
        cursor.execute("SELECT pg_backend_pid()")
        (pid,) = cursor.fetchone()
    connection.close()
    return pid

connection.settings_dict["OPTIONS"]["pool"] = {"min_size": 1, "max_size": 1}
isolate_forks()
own = backend_pid()
assert exit_code_of(lambda: backend_pid() == own) == 0
assert backend_pid() == own
connection.close_pool()
"""

#: Each signal that shuts a worker down has its usual effect in the child.
SHUTDOWN_SIGNALS = """
numbers = (signal.SIGINT, signal.SIGTERM, signal.SIGHUP, signal.SIGQUIT)
usual = [signal.default_int_handler] + [signal.SIG_DFL] * 3
for number in numbers:
    signal.signal(number, lambda *args: None)
    isolate_forks()
assert exit_code_of(lambda: list(map(signal.getsignal, numbers)) != usual) == 0
"""

#: The child gets its own session, and the transaction stays with the parent.
TRANSACTION = """
from django.db import transaction

def backend_pid():
    return connection.cursor().execute("SELECT pg_backend_pid()").fetchone()[0]

isolate_forks()
with transaction.atomic():
    own = backend_pid()
    assert exit_code_of(lambda: connection.in_atomic_block or backend_pid() == own) == 0
    assert backend_pid() == own
"""


def test_a_fork_is_isolated_from_its_parent(connection):
    cases = [SIGNALS, EARLY_SIGNAL, SHUTDOWN_SIGNALS, LOCKED_STREAM, TRANSACTION]
    program = f"{START}for case in {cases}: assert not exit_code_of(lambda: exec(case, globals()))"
    variables = {
        "DATABASE_URL": url_of(connection),
        "DJANGO_SETTINGS_MODULE": "tests.acceptance.settings",
    }

    subprocess.run(
        [sys.executable, "-c", program],
        cwd=ROOT,
        env=os.environ | variables,
        check=True,
        timeout=PATIENCE,
    )


def test_a_fork_has_its_own_connection_pool(processes):
    program = processes.start("shell", "-c", f"exec({START + POOL!r}, {{}})")

    assert program.wait() == 0, program.output()
