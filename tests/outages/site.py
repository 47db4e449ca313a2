"""The deployment under test: a server, a standby, a worker and a maintenance process.

The processes live from one case to the next, and are forked when a case needs a new one.
"""

from __future__ import annotations

import fcntl
from contextlib import ExitStack, closing, contextmanager
from dataclasses import dataclass, field

import psycopg

from tests.outages.cases import MAINTENANCE, WORKER
from tests.outages.injector import Injector
from tests.rig.processes import Process
from tests.rig.site import Site, own_server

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


@dataclass(kw_only=True)
class OutageSite(Site):
    """Runs at most one process of each name. Its own ``connection`` bypasses the proxies."""

    pool: str
    connection: psycopg.Connection | None = None
    injectors: dict[str, Injector] = field(default_factory=dict)
    running: dict[str, Process] = field(default_factory=dict)

    def keep_running(self, name):
        """Start a process unless it is running."""
        if name in self.running:
            return
        self.injectors[name].is_starting = True
        self._empty(TRACES[name])
        command = {
            WORKER: ["pgjobs_worker", "--skip-checks", "--no-maintain", "--pool", self.pool],
            MAINTENANCE: ["pgjobs_maintain", "--skip-checks"],
        }[name]
        variables = {"PGPORT": str(self.injectors[name].port)}
        self.running[name] = self.start(*command, name=name, variables=variables)

    def maintain(self):
        """Have maintenance run every service now."""
        (self.folder / "due").touch()
        self.keep_running(MAINTENANCE)

    @contextmanager
    def holding_handlers(self):
        """Keep each handler that starts from going on."""
        with self.ledger.open() as file:
            fcntl.flock(file, fcntl.LOCK_EX)
            yield

    def ask_to_stop(self, name):
        """Begin the graceful shutdown of a process."""
        self.running[name].terminate()

    def kill(self, *names):
        """Kill the given processes, or all."""
        for name in names or list(self.running):
            if name in self.running:
                self.running.pop(name).kill()

    def exit_codes(self):
        """Return the exit code of each process that has ended."""
        codes = {name: process.poll() for name, process in self.running.items()}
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
    environment = {"DJANGO_SETTINGS_MODULE": "tests.outages.settings", "PGJOBS_OUTAGES_POOL": pool}
    with ExitStack() as stack:
        server = stack.enter_context(own_server(jit=False))
        site = OutageSite(folder, server.url(), environment=environment, forks=True, pool=pool)
        # This process bypasses the proxies.
        site.set_up_django(PORT=server.port)
        site.connection = stack.enter_context(site.connect())
        site.connection.execute("CREATE TABLE effects (label text NOT NULL)")
        standby = stack.enter_context(server.standby())
        for name in (WORKER, MAINTENANCE):
            site.injectors[name] = stack.enter_context(Injector(name, server.port, standby.port))
        yield stack.enter_context(closing(site))
