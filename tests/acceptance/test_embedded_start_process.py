"""How an embedded worker starts, and what it logs."""

from __future__ import annotations

import json
import re
import signal

import pytest

from django_pgjobs import embedded
from django_pgjobs.exceptions import OperationError
from tests.acceptance.jobs import gated, quick
from tests.acceptance.web_servers import GUNICORN, UVICORN, WEB
from tests.docs.blocks import DOCS, blocks_of
from tests.fixtures.workers import wait_until
from tests.tiers import sample

#: Replaces the tests' LOGGING by a site's own, sends a request and waits until a job has failed.
SITE = """
import json, logging, logging.config, os, time
from django.core.signals import request_started
from django_pgjobs import job
from django_pgjobs.embedded import run_worker_here
from django_pgjobs.models import ActiveJob

logging.getLogger("django_pgjobs").handlers.clear()
logging.getLogger("django_pgjobs").setLevel(logging.NOTSET)
logging.config.dictConfig({
    "version": 1,
    "disable_existing_loggers": False,
    "formatters": {"own": {"format": "OWN %(message)s"}},
    "handlers": {"own": {"class": "logging.StreamHandler", "formatter": "own"}},
    "loggers": json.loads(os.environ["LOGGERS"]),
})

@job(name="failing", max_attempts=1)
def failing():
    raise ValueError

failing.enqueue()
run_worker_here(maintains=False)
request_started.send(None)
while ActiveJob.objects.exists():
    time.sleep(0.05)
"""

DEFAULT_WORKER = """
import signal
from django_pgjobs.embedded import run_worker_here, start_worker

run_worker_here()
start_worker()
signal.pause()
"""

OWN = {"handlers": ["own"], "level": "INFO"}


def log_of_site(processes, loggers):
    processes.environment["LOGGERS"] = json.dumps(loggers)
    site = processes.start("shell", "-c", SITE)
    assert site.wait() == 0, site.output()
    return site.output()


def prefixes(log, message):
    return re.findall(f"^(.*){message}", log, re.MULTILINE)


@pytest.mark.slow
def test_the_start_and_a_failure_are_logged_with_time_and_level(processes):
    log = log_of_site(processes, {})

    (start,) = prefixes(log, "worker started")
    (failure,) = prefixes(log, "job failed")
    assert re.fullmatch(r"[\d-]+ [\d:,]+ INFO ", start)
    assert re.fullmatch(r"[\d-]+ [\d:,]+ ERROR ", failure)


@pytest.mark.exhaustive
@pytest.mark.parametrize("logger", ["", "django_pgjobs", "django_pgjobs.worker"])
def test_a_site_with_its_own_handler_gets_each_line_once(processes, logger):
    log = log_of_site(processes, {logger: OWN})

    assert prefixes(log, "worker started") == prefixes(log, "job failed") == ["OWN "]


@pytest.mark.slow
@pytest.mark.parametrize(
    "arguments",
    sample(
        [
            f"{WEB}:wsgi",
            f"--preload {WEB}:wsgi",
            f"--preload -k uvicorn.workers.UvicornWorker {WEB}:asgi",
        ]
    ),
    ids=["plain", "preload", "uvicorn"],
)
def test_the_documented_hook_starts_a_worker_without_a_request(processes, tmp_path, arguments):
    blocks = blocks_of(DOCS / "start/small-site.md")
    (configuration,) = [block for block in blocks if block.caption == "gunicorn.conf.py"]
    file = tmp_path / configuration.caption
    file.write_text(configuration.code, encoding="utf-8")
    # gunicorn puts its control socket there.
    processes.environment |= dict.fromkeys(("HOME", "XDG_RUNTIME_DIR"), str(tmp_path))
    processes.environment["PYTHONWARNINGS"] = "ignore:The `uvicorn.workers` module"
    job = gated.enqueue(gate=str(tmp_path / "gate"))
    module, *options = f"{GUNICORN} --config {file} {arguments}".split()

    server = processes.start(*options, module=module)
    try:
        assert processes.wait_for_start(job.id) != server.pid
    finally:
        server.send(signal.SIGTERM)
    wait_until(lambda: "worker stopping" in server.output(), "the worker stops")
    (tmp_path / "gate").touch()

    assert server.wait() == 0
    assert processes.status_of(job.id) == "completed"
    assert server.output().count("worker started") == 1
    assert processes.value("SELECT count(*) FROM job_workers") == 0


def test_starting_a_worker_that_was_never_embedded_is_refused(monkeypatch):
    monkeypatch.setattr(embedded, "_workers", [])

    with pytest.raises(OperationError, match="run_worker_here"):
        embedded.start_worker()


@pytest.mark.exhaustive
@pytest.mark.parametrize("options", sample(["", "--workers 2"]))
def test_uvicorn_starts_and_drains_a_worker_without_a_request(processes, tmp_path, options):
    job = gated.enqueue(gate=str(tmp_path / "gate"))
    module, *arguments = f"{UVICORN} {options}".split()

    server = processes.start(*arguments, module=module, durations={"SHUTDOWN_TIMEOUT": 0.2})
    try:
        processes.wait_for_start(job.id)
    finally:
        server.send(signal.SIGTERM)

    server.wait()
    assert processes.status_of(job.id) == "pending"


@pytest.mark.slow
def test_a_worker_starts_once_migrate_has_run(processes):
    job = quick.enqueue()
    rename = "UPDATE django_migrations SET app = %s WHERE app = %s"
    processes.connection.execute(rename, ["unapplied", "django_pgjobs"])
    try:
        site = processes.start("shell", "-c", DEFAULT_WORKER)
        wait_until(lambda: "manage.py migrate" in site.output(), "it asks for migrate")
        assert processes.status_of(job.id) == "pending"
    finally:
        processes.connection.execute(rename, ["django_pgjobs", "unapplied"])

    processes.wait_for_start(job.id)
    wait_until(lambda: "maintenance started" in site.output(), "maintenance starts")
    assert site.output().count("cannot run jobs") == 1


TEST_RUN = """
import threading, uvicorn
from asgiref.sync import async_to_sync
from django.test import AsyncClient, Client
from django.test.testcases import LiveServerThread
from django.test.utils import setup_test_environment
from django_pgjobs.embedded import run_worker_here, start_worker
from tests.acceptance.web_servers import answers

def visit_live_server():
    server = LiveServerThread("127.0.0.1", lambda handler: handler)
    server.daemon = True
    server.start()
    server.is_ready.wait()
    answers(server.port)

def report():
    print("started:", any(one.name == "pgjobs-embedded" for one in threading.enumerate()))

setup_test_environment()
run_worker_here(maintains=False)
Client().get("/")
async_to_sync(AsyncClient().get)("/")
report()
{start}()
report()
"""


@pytest.mark.slow
@pytest.mark.parametrize("start", sample(["visit_live_server", "start_worker"]))
def test_only_a_test_that_asks_for_a_worker_gets_one(processes, start):
    tests = processes.start("shell", "-c", TEST_RUN.format(start=start))

    assert tests.wait() == 0
    assert re.findall("started: (True|False)", tests.output()) == ["False", "True"]


@pytest.mark.slow
def test_a_short_job_passes_two_long_ones_by_default(processes, tmp_path):
    *running, waiting = [gated.enqueue(gate=str(tmp_path / "gate")) for _ in range(3)]
    processes.start("shell", "-c", DEFAULT_WORKER)
    for job in running:
        processes.wait_for_start(job.id)

    processes.wait_for_start(quick.enqueue().id)

    assert processes.status_of(waiting.id) == "pending"
