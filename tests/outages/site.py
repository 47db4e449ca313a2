"""The deployment under test: a server, a standby, a worker and a maintenance process.

The processes live from one case to the next, and are forked when a case needs a new one.
"""

from __future__ import annotations

import fcntl
import os
import signal
from contextlib import ExitStack, contextmanager

import django
import psycopg
from django.conf import settings
from django.core.management import call_command

from tests.fixtures.workers import Process
from tests.ledger import VARIABLE
from tests.outages.cases import MAINTENANCE, WORKER
from tests.outages.injector import Injector
from tests.rig.forks import Forked
from tools.postgres import PostgresServer

SERVER_SETTINGS = {"fsync": False, "full_page_writes": False, "jit": False}

#: The tables that a part fills, and that the next must find empty.
TABLES = (
    "cron_runs",
    "cron_schedules",
    "jobs_active",
    "jobs_completed",
    "job_attempts",
    "effects",
)

#: What a new process must not inherit. Without a stored run, a reaper grants a grace period.
TRACES = {WORKER: ["job_workers"], MAINTENANCE: ["maintenance_leader", "database_state"]}

UNLOGGED = "SELECT relname FROM pg_class WHERE relpersistence = 'u' AND relkind = 'r'"


class Site:
    """Starts and stops the processes. Its own ``connection`` bypasses the proxies."""

    def __init__(self, folder, connection, injectors, pool):
        self.folder = folder
        self.ledger = folder / "ledger"
        self.connection = connection
        self.injectors = injectors
        self.processes = {}
        self._commands = {
            WORKER: ["pgjobs_worker", "--skip-checks", "--no-maintain", "--pool", pool],
            MAINTENANCE: ["pgjobs_maintain", "--skip-checks"],
        }

    def start(self, name):
        """Start a process unless it is running."""
        if name not in self.processes:
            self.injectors[name].is_starting = True
            self._empty(TRACES[name])
            log = self.folder / f"{name}.log"
            environment = {"PGPORT": str(self.injectors[name].port), VARIABLE: str(self.ledger)}
            self.processes[name] = Process(Forked(self._commands[name], environment, log), log)

    def maintain(self):
        """Have maintenance run every service now."""
        (self.folder / "due").touch()
        self.start(MAINTENANCE)

    @contextmanager
    def holding_handlers(self):
        """Keep each handler that starts from going on."""
        with self.ledger.open() as file:
            fcntl.flock(file, fcntl.LOCK_EX)
            yield

    def ask_to_stop(self, name):
        """Begin the graceful shutdown of a process."""
        self.processes[name].send(signal.SIGTERM)

    def kill(self, *names):
        """Kill the given processes, or all."""
        for name in names or list(self.processes):
            if name in self.processes:
                self.processes.pop(name).kill()

    def exit_codes(self):
        """Return the exit code of each process that has ended."""
        codes = {name: process.popen.poll() for name, process in self.processes.items()}
        return {name: code for name, code in codes.items() if code is not None}

    def clear(self):
        """Remove the jobs, ledger and logs of the previous case."""
        self._empty(TABLES)
        for path in (self.ledger, *self.folder.glob("*.log")):
            path.write_text("")

    def lose_unlogged_tables(self):
        """Empty the tables that a promoted standby has no rows of."""
        self._empty([name for (name,) in self.connection.execute(UNLOGGED)])

    def _empty(self, tables):
        for table in tables:
            self.connection.execute(f"DELETE FROM {table}")


@contextmanager
def running_site(folder, *, pool):
    """Yield a site, and set up Django in this process to enqueue there."""
    with ExitStack() as stack:
        server = stack.enter_context(PostgresServer.ephemeral(settings=SERVER_SETTINGS))
        os.environ.update(
            DATABASE_URL=server.url(),
            DJANGO_SETTINGS_MODULE="tests.outages.settings",
            PGJOBS_OUTAGES_POOL=pool,
        )
        settings.DATABASES["default"]["PORT"] = server.port
        django.setup()
        call_command("migrate", verbosity=0)
        connection = stack.enter_context(psycopg.connect(server.url(), autocommit=True))
        connection.execute("CREATE TABLE effects (label text NOT NULL)")
        standby = stack.enter_context(server.standby())
        injectors = {
            name: stack.enter_context(Injector(name, server.port, standby.port))
            for name in (WORKER, MAINTENANCE)
        }
        site = Site(folder, connection, injectors, pool)
        stack.callback(site.kill)
        yield site
