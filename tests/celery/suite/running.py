"""Run the suite in parts, each with its own database, Redis server and worker."""

from __future__ import annotations

import json
import os
import signal
import subprocess
import sys
from collections.abc import Iterator, Sequence
from contextlib import ExitStack, contextmanager, suppress
from dataclasses import dataclass
from pathlib import Path
from urllib.parse import urlsplit

import psycopg

from tests.fixtures.database import database, url_of
from tests.fixtures.workers import ROOT
from tests.outbox.brokers import redis_in
from tools.upstream_tests import find_tests

BACKENDS = ("redis", "pgjobs")

#: The files that each worker is tested with.
FILES = {
    "celery": ("test_tasks.py", "test_canvas.py", "test_inspect.py", "test_worker.py"),
    "pgjobs_worker": ("test_tasks.py", "test_canvas.py"),
}

_PLUGINS = (
    "tests.celery.suite.plugin",
    "celery.contrib.pytest",
    "pytest_timeout",
    "no:cacheprovider",
)

#: Celery is not held to our rule against warnings, and each process would compile it again.
_DROPPED_VARIABLES = {"PYTHONWARNINGS", "PYTHONDEVMODE", "PYTHONDONTWRITEBYTECODE"}


@dataclass(frozen=True)
class Outcome:
    """A test's outcome: passed, failed, skipped, or xfail if Celery expects it to fail."""

    word: str
    details: str


@dataclass(frozen=True)
class Setup:
    """A key of ``FILES``, and the result backend and the broker, each one of ``BACKENDS``."""

    worker: str
    backend: str
    broker: str = "pgjobs"


def run_suite(
    conninfo: str,
    folder: Path,
    setup: Setup,
    *,
    parts: int,
    threads: bool = True,
    selection: Sequence[str],
) -> dict[str, Outcome]:
    """Return the outcome of each test by name. No test is rerun.

    Args:
        conninfo: of a database on the server that gets the databases of the parts.
        folder: for the logs.
        setup: what is tested.
        parts: how many processes share the tests.
        threads: whether to also run the tests that need ``pgjobs_worker`` in their own process.
        selection: pytest's arguments that select the tests.
    """
    plans = [("prefork", f"{part}/{parts}") for part in range(parts)]
    if threads and setup.worker == "pgjobs_worker":
        plans.append(("threads", "0/1"))
    folders = [folder / f"{setup.backend}_{number}" for number in range(len(plans))]
    with ExitStack() as stack:
        started = [
            stack.enter_context(_part(conninfo, own, setup, *plan, selection=selection))
            for own, plan in zip(folders, plans, strict=True)
        ]
        for own, process in zip(folders, started, strict=True):
            # 1: some tests failed. 5: none was selected.
            assert process.wait() in {0, 1, 5}, (own / "pytest.log").read_text()
    return _read_outcomes(folders)


@contextmanager
def _part(
    conninfo: str, folder: Path, setup: Setup, pool: str, part: str, *, selection: Sequence[str]
) -> Iterator[subprocess.Popen[bytes]]:
    source = find_tests("celery", "t")
    folder.mkdir(parents=True)
    (folder / "outcomes").touch()
    (folder / "pytest.ini").write_text("[pytest]\npython_classes = test_*\nmarkers = flaky\n")
    with ExitStack() as stack:
        # The tests' tasks use Redis whatever the result backend is.
        redis = redis_in(folder)
        redis.command = [*redis.command, "--appendonly", "no"]
        redis.start()
        stack.callback(redis.kill)
        own = stack.enter_context(database(conninfo, folder.name, empty=True))
        with psycopg.connect(own) as connection:
            url = url_of(connection)
        environment = {
            **{name: os.environ[name] for name in os.environ.keys() - _DROPPED_VARIABLES},
            "PYTHONPATH": os.pathsep.join([str(source), str(ROOT), *_python_path()]),
            "PYTEST_DISABLE_PLUGIN_AUTOLOAD": "1",
            "DJANGO_SETTINGS_MODULE": "tests.celery.suite.settings",
            "APP": "tests.celery.suite.command_app",
            "DATABASE_URL": url,
            "REDIS_HOST": urlsplit(redis.url).hostname or "",
            "REDIS_PORT": str(redis.port),
            "TEST_BROKER": redis.url if setup.broker == "redis" else "pgjobs://",
            "TEST_BACKEND": redis.url if setup.backend == "redis" else "redis-stand-in",
            # Two tests read the worker's log.
            "WORKER_LOGLEVEL": "INFO",
            "SUITE_FOLDER": str(folder),
            "SUITE_WORKER": setup.worker,
            "SUITE_POOL": pool,
            "SUITE_PART": part,
        }
        command = [sys.executable, "-m", "pytest", "-c", str(folder / "pytest.ini")]
        command += ["--rootdir=.", "--confcutdir=.", "--verbose", "--tb=short", "--durations=10"]
        for plugin in _PLUGINS:
            command += ["-p", plugin]
        process = subprocess.Popen(
            [*command, *selection],
            cwd=source,
            env=environment,
            stdout=stack.enter_context((folder / "pytest.log").open("w")),
            stderr=subprocess.STDOUT,
            start_new_session=True,
        )
        stack.callback(_kill_group, process)
        yield process


def _python_path() -> list[str]:
    return [os.environ["PYTHONPATH"]] if os.environ.get("PYTHONPATH") else []


def _kill_group(process: subprocess.Popen[bytes]) -> None:
    with suppress(ProcessLookupError):
        os.killpg(process.pid, signal.SIGKILL)
    process.wait()


def _read_outcomes(folders: Sequence[Path]) -> dict[str, Outcome]:
    outcomes: dict[str, Outcome] = {}
    for folder in folders:
        for line in (folder / "outcomes").read_text().splitlines():
            name, word, details = json.loads(line)
            # A subtest or a teardown may fail beside a test that passes.
            if name not in outcomes or outcomes[name].word != "failed":
                outcomes[name] = Outcome(word, details)
    return outcomes
