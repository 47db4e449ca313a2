"""The project in ``project/``, with a database of its own, run by the code of any release."""

from __future__ import annotations

import json
import os
import re
import subprocess
import sys
from collections import Counter
from contextlib import contextmanager
from dataclasses import dataclass, field
from pathlib import Path

import psycopg
from psycopg import sql

import django_pgjobs
from tests.fixtures.database import database, url_of
from tests.fixtures.workers import PATIENCE, wait_until
from tests.invariants import check_invariants
from tests.plugin_database import STARTUP
from tests.programs import require_client

PROJECT = Path(__file__).with_name("project")
TODAY = Path(django_pgjobs.__file__).parent.parent

#: The line that gives the releases of format 18 the defaults of later ones.
WITH_DEFAULTS = "PGJOBS['DEFAULTS'] = '0.14'\n"

#: The labels of the runs that all jobs of fill.py and use.py lead to.
RUNS_OF_FORMAT_1 = [
    *("completed", "old", "dead", "failed", "retryable", "running", "scheduled", "pending"),
    *("paused", "payday", "behind an open breaker", "behind a half-open breaker", "new"),
]
POSTS = [f"post {number}" for number in range(1, 7)]
RUNS_OF_FORMAT_2 = [
    *RUNS_OF_FORMAT_1,
    *POSTS,
    *("mail 1", "mail 2", "reminder", "import 42", "undo booking", "parent", "child"),
    *("member 1", "member 2", "callback"),
]
RUNS_OF_FORMAT_3 = [
    *RUNS_OF_FORMAT_2,
    *("draft approval", "approval yes too", "archive surname id"),
    *("hours 30", "hours 8", "total hours 38"),
]
NEW_IN_FORMAT_4 = ["refund by card", "refund to DE02, card expired", "with a fallback"]
NEW_IN_FORMAT_11 = ["bonus 3100.50 EURO"]
NEW_IN_FORMAT_12 = ["announcement 3100.50 EURO"]
NEW_IN_FORMAT_13 = ["paused report", "yearly report", "with a tenant key"]
NEW_IN_FORMAT_19 = ["of a paused tenant", "enqueued in SQL"]


@dataclass
class Site:
    """A database, and the processes of the project on it.

    Attributes:
        settings: Python source that is added to the project's settings.
    """

    connection: psycopg.Connection
    settings: str = ""
    path: list[Path] = field(default_factory=list)

    def start(self, *arguments, code=TODAY, **options):
        """Start Python with the package of a folder."""
        environment = os.environ | {
            "DATABASE_URL": url_of(self.connection),
            "DJANGO_SETTINGS_MODULE": "settings",
            "MORE_SETTINGS": self.settings,
            "PYTHONPATH": os.pathsep.join(map(str, [*self.path, PROJECT, code, STARTUP])),
        }
        return subprocess.Popen(
            [sys.executable, *arguments], cwd=PROJECT, env=environment, text=True, **options
        )

    def python(self, *arguments, code=TODAY, fails=False):
        """Run Python to its end; return its output, or its errors if it is to fail."""
        pipes = {"stdout": subprocess.PIPE, "stderr": subprocess.PIPE}
        with self.start(*arguments, code=code, **pipes) as process:
            try:
                out, errors = process.communicate(timeout=2 * PATIENCE)
            finally:
                process.kill()
        assert bool(process.returncode) == fails, out + errors
        return out + errors if fails else out

    def manage(self, *arguments, **options):
        """Run a management command."""
        return self.python("-m", "django", *arguments, **options)

    def run(self, source, **options):
        """Run source code with Django set up."""
        return self.python("-c", f"import django; django.setup()\n{source}", **options)

    def fill(self, code=TODAY):
        """Migrate, and create jobs in every state; return their ids by label."""
        return json.loads(self.python("fill.py", code=code))

    def finish(self, ids):
        """Read what fill() has left, run every job, and check that each ran once and in order."""
        self.python("use.py", json.dumps(ids))
        # A server that has just started grants expired leases one more term.
        self.settings += "\nPGJOBS['LEASE_DURATION'] = timedelta(seconds=6)"
        self.settings += "\nPGJOBS['HEARTBEAT_INTERVAL'] = timedelta(seconds=1)"
        waiting = "SELECT queue_name || ' ' || status FROM jobs_active"
        # Only a worker that is given Celery's queue takes the chord's last member.
        tasks = ["celery pending"] if "approval" in ids else []
        with self._working("--maintain"):
            wait_until(lambda: self.values(waiting) == tasks, "all jobs end")
            if tasks:
                with self._working("--queues=celery"):
                    wait_until(lambda: not self.values(waiting), "all Celery tasks end")
        runs = self.values("SELECT label FROM payroll_runs ORDER BY id")
        if "child" in ids:
            expected = RUNS_OF_FORMAT_3 if "approval" in ids else RUNS_OF_FORMAT_2
            assert Counter(runs) == Counter(
                expected
                + (NEW_IN_FORMAT_4 if "refund" in ids else [])
                + (NEW_IN_FORMAT_11 if "bonus" in ids else [])
                + (NEW_IN_FORMAT_12 if "announcement" in ids else [])
                + (NEW_IN_FORMAT_13 if "paused report" in ids else [])
                + (NEW_IN_FORMAT_19 if "of a paused tenant" in ids else [])
            )
            for order in (POSTS, ["parent", "child"], ["member 2", "callback"]):
                assert [label for label in runs if label in order] == order
        else:
            assert Counter(runs) == Counter(RUNS_OF_FORMAT_1)
        assert self.values("SELECT id FROM jobs_completed GROUP BY id HAVING count(*) > 1") == []
        assert check_invariants(self.connection) == []

    @contextmanager
    def _working(self, *options):
        with self.start("-m", "django", "pgjobs_worker", *options) as worker:
            try:
                yield
            finally:
                worker.kill()
                print(self.values("SELECT to_jsonb(job) FROM jobs_active AS job"))

    def values(self, query, *params):
        """Return the first column of a query."""
        return [row[0] for row in self.connection.execute(query, params or None)]

    def rows(self):
        """Return the rows of every table as dicts, by the table's name."""
        tables = self.values(
            "SELECT relname::text FROM pg_class WHERE relnamespace = 'public'::regnamespace "
            "AND relkind IN ('r', 'p') AND NOT relispartition"
        )
        query = sql.SQL("SELECT to_jsonb(found) FROM {} AS found")
        return {name: self.values(query.format(sql.Identifier(name))) for name in tables}

    def client(self, program, *options, stdin=None):
        """Run pg_dump or psql of the server's version on the database."""
        path = require_client(self.connection, program)
        command = [path, "--dbname", url_of(self.connection), *options]
        return subprocess.check_output(command, input=stdin, text=True)

    def restore(self, dump):
        """Run the output of pg_dump, and fail at its first error."""
        self.client("psql", "--no-psqlrc", "--set", "ON_ERROR_STOP=1", stdin=dump)

    def schema(self):
        """Return the statements of pg_dump without daily partitions; columns in sorted order."""
        dump = self.client("pg_dump", "--schema-only", "-T", "*_2[0-9]*", "-T", "payroll_*")
        statements = re.sub(r"(?m)^(--|\\).*\n", "", dump).split("\n\n")
        return sorted(
            "\n".join(
                sorted(line.rstrip(",") for line in lines) if " TABLE " in lines[0] else lines
            )
            for statement in statements
            if (lines := statement.strip().splitlines())
        )


@contextmanager
def new_site(conninfo, name):
    """Yield a site with an empty database."""
    with (
        database(conninfo, name, empty=True) as address,
        psycopg.connect(address, autocommit=True) as connection,
    ):
        yield Site(connection)
