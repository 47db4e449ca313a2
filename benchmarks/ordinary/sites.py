"""Copies of the ordinary site, each with its own database and processes."""

from __future__ import annotations

import json
import os
import subprocess
from collections.abc import Sequence
from contextlib import ExitStack
from dataclasses import dataclass
from secrets import token_hex
from tempfile import TemporaryFile

import psycopg

from ..database import create_database
from ..processes import CHECKOUT, ask, python, running
from ..statement_stats import track_statements

_CHILD = python("-m", "benchmarks.ordinary.child")


@dataclass(frozen=True, slots=True, kw_only=True)
class Template:
    """The server, and the URLs of the site's databases without and with 90 days of history."""

    server_url: str
    server_pid: int
    day_one_url: str
    aged_url: str


def build_template(server_url: str, server_pid: int) -> Template:
    """Build the databases once, because copying them is much faster."""

    def run_child(command: str, url: str) -> None:
        variables = os.environ | _variables(url)
        subprocess.run([*_CHILD, command], cwd=CHECKOUT, env=variables, check=True)

    day_one_url = _new_database(server_url)
    run_child("migrate", day_one_url)
    aged_url = _new_database(server_url, day_one_url)
    run_child("age", aged_url)
    return Template(
        server_url=server_url,
        server_pid=server_pid,
        day_one_url=day_one_url,
        aged_url=aged_url,
    )


class Site:
    """A copy of a template with a web process, as long as ``stack`` lasts.

    Attributes:
        observer: a connection whose statements and CPU time don't count.
        worker: the worker's process, after ``start_worker``.
    """

    worker: subprocess.Popen[str]

    def __init__(self, stack: ExitStack, source: Template, *, is_aged: bool = True) -> None:
        self.source = source
        self._stack = stack
        original = source.aged_url if is_aged else source.day_one_url
        url = _new_database(source.server_url, original)
        self._variables = _variables(url)
        self.observer = stack.enter_context(psycopg.connect(url, autocommit=True))
        track_statements(self.observer)
        web = running([*_CHILD, "serve"], environment=self._variables, output=subprocess.PIPE)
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
        worker = running(command, environment=variables, output=log)
        self.worker = self._stack.enter_context(worker)

    def call(self, method: str, *arguments: object) -> int:
        """Call a method of ``Web`` in the web process."""
        return int(ask(self.web, json.dumps([method, *arguments])))

    def count(self, rows: str) -> int:
        """Count the rows of a table, which a ``WHERE`` clause may follow."""
        ((found,),) = self.observer.execute(f"SELECT count(*) FROM {rows}")
        return int(found)


def _new_database(server_url: str, original: str | None = None) -> str:
    # It goes with the server. Dropping it would force a checkpoint of thousands of new files.
    return create_database(server_url, f"site_{token_hex(4)}", template=original)


def _variables(url: str) -> dict[str, str]:
    return {"DATABASE_URL": url, "DJANGO_SETTINGS_MODULE": "benchmarks.ordinary.settings"}
