"""Copies of a site, each with its own database and processes."""

from __future__ import annotations

import json
import os
import subprocess
from collections.abc import Callable, Sequence
from contextlib import AbstractContextManager, ExitStack
from dataclasses import dataclass, replace
from pathlib import Path
from secrets import token_hex
from tempfile import TemporaryFile
from typing import Any

import psycopg

from tools.postgres import PostgresServer

from ..database import SETTINGS, create_database
from ..processes import CHECKOUT, python, running
from ..statement_stats import track_statements

_CHILD = python("-m", "benchmarks.ordinary.child")


@dataclass(frozen=True, slots=True, kw_only=True)
class Template:
    """A database to copy, which is much faster than building it, and the code that uses it.

    Attributes:
        settings: the module with the site's settings.
    """

    server_url: str
    server_pid: int
    url: str
    settings: str
    checkout: Path


def tracking_server(
    *, times_planning: bool, **settings: str
) -> AbstractContextManager[PostgresServer]:
    """Return a temporary server with ``pg_stat_statements``."""
    tracking = {
        "shared_preload_libraries": "pg_stat_statements",
        "pg_stat_statements.track_planning": "on" if times_planning else "off",
        # It would run in the turns of others, and change the plans of only one side.
        "autovacuum": "off",
    }
    return PostgresServer.ephemeral(settings=SETTINGS | tracking | settings)


def build_template(server: PostgresServer, settings: str, checkout: Path = CHECKOUT) -> Template:
    """Return a site on its first day."""
    assert server.pid is not None
    template = Template(
        server_url=server.url(),
        server_pid=server.pid,
        url=_new_database(server.url()),
        settings=settings,
        checkout=checkout,
    )
    _run_child("migrate", template)
    return template


def with_history(original: Template) -> Template:
    """Return a copy of a site with 90 days of history."""
    template = replace(original, url=_new_database(original.server_url, original.url))
    _run_child("age", template)
    return template


class Site:
    """A copy of a template with a web process, as long as ``stack`` lasts.

    ``reach`` turns its database's URL into the one that its processes use.

    Attributes:
        observer: a connection whose statements and CPU time don't count.
        worker: the worker's process, after ``start_worker``.
    """

    worker: subprocess.Popen[str]

    def __init__(
        self, stack: ExitStack, source: Template, reach: Callable[[str], str] = str
    ) -> None:
        self.source = source
        self._stack = stack
        url = _new_database(source.server_url, source.url)
        self._variables = _variables(reach(url), source.settings)
        self.observer = stack.enter_context(psycopg.connect(url, autocommit=True))
        track_statements(self.observer)
        web = running(
            [*_CHILD, "serve"],
            environment=self._variables,
            output=subprocess.PIPE,
            checkout=source.checkout,
        )
        self.web = stack.enter_context(web)

    def start_worker(
        self,
        *options: str,
        has_process_job: bool = True,
        logs_jobs: bool = False,
        prefix: Sequence[str] = (),
    ) -> None:
        """Start a worker, without waiting for it.

        Args:
            options: of ``pgjobs_worker``.
            has_process_job: whether a job for the process pool is declared.
            logs_jobs: whether it writes the default log, to a file.
            prefix: the command that starts it, such as ``taskset``.
        """
        variables = self._variables | {
            "BENCHMARK_PROCESS_JOB": str(has_process_job),
            "BENCHMARK_LOG_LEVEL": "INFO" if logs_jobs else "ERROR",
        }
        log = self._stack.enter_context(TemporaryFile("w")) if logs_jobs else None  # noqa: SIM115
        command = [*prefix, *python("-m", "django", "pgjobs_worker", *options)]
        worker = running(command, environment=variables, output=log, checkout=self.source.checkout)
        self.worker = self._stack.enter_context(worker)

    def call(self, method: str, *arguments: object) -> Any:
        """Call a method of ``Web`` in the web process."""
        assert self.web.stdout is not None
        print(json.dumps([method, *arguments]), file=self.web.stdin)
        return json.loads(self.web.stdout.readline())

    def count(self, rows: str) -> int:
        """Count the rows of a table, which a ``WHERE`` clause may follow."""
        ((found,),) = self.observer.execute(f"SELECT count(*) FROM {rows}")
        return int(found)


def _new_database(server_url: str, original: str | None = None) -> str:
    # It goes with the server. Dropping it would force a checkpoint of thousands of new files.
    return create_database(server_url, f"site_{token_hex(4)}", template=original)


def _run_child(command: str, template: Template) -> None:
    variables = os.environ | _variables(template.url, template.settings)
    subprocess.run([*_CHILD, command], cwd=template.checkout, env=variables, check=True)


def _variables(url: str, settings: str) -> dict[str, str]:
    return {"DATABASE_URL": url, "DJANGO_SETTINGS_MODULE": settings}
