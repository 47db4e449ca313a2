"""One test for each add-on. ``python -m tests.celery.addons`` runs them."""

from __future__ import annotations

import asyncio
import subprocess
import sys
from contextlib import contextmanager, suppress
from datetime import timedelta
from urllib.request import urlopen
from uuid import uuid4

import django
import pytest
import structlog
from celery import chord
from celery_once import AlreadyQueued
from celery_progress.backend import Progress
from django.apps import apps
from django.core.management import call_command
from django_guid import set_guid
from opentelemetry import trace
from playwright.sync_api import sync_playwright
from redbeat import RedBeatSchedulerEntry

from tests.fixtures.workers import PATIENCE, wait_until
from tests.programs import require_program
from tools.machine import free_port

from . import tasks


@contextmanager
def celery(*command):
    with subprocess.Popen([sys.executable, "-m", "celery", "-A", tasks.__name__, *command]) as run:
        try:
            yield
        finally:
            run.terminate()
            with suppress(subprocess.TimeoutExpired):
                run.wait(PATIENCE)
            run.kill()


@pytest.fixture(scope="module", autouse=True)
def _worker():
    django.setup()
    call_command("migrate", verbosity=0, skip_checks=True)
    with celery("worker", "--concurrency=2", "--hostname=one@shop"):
        wait_until(tasks.app.control.ping, "the worker answers")
        yield


def rows(model):
    return apps.get_model(model).objects


def fetch(url):
    with suppress(OSError), urlopen(url, timeout=PATIENCE) as response:  # noqa: S310
        return response.read().decode()
    return ""


def test_flower(tmp_path):
    port = free_port()
    site = f"http://127.0.0.1:{port}"

    def counts_tasks():
        tasks.add.delay(20, 22).get(PATIENCE)
        return 'task="shop.add",type="task-succeeded"' in fetch(f"{site}/metrics")

    with celery("flower", "--address=127.0.0.1", f"--port={port}"):
        wait_until(counts_tasks, "Flower has turned on events, and exports them")
        good, bad = tasks.add.delay(1234000, 567), tasks.add.delay(1, "x")
        wait_until(lambda: "1234567" in fetch(f"{site}/task/{good.id}"), "it has the result")
        wait_until(lambda: "TypeError" in fetch(f"{site}/task/{bad.id}"), "it has the failure")
        wait_until(lambda: "prefork" in fetch(f"{site}/worker/one@shop"), "it inspects the worker")
        with sync_playwright() as playwright:
            program = require_program("chromium", "chromium-browser", "google-chrome")
            browser = playwright.chromium.launch(executable_path=program, args=["--no-sandbox"])
            page = browser.new_page()
            page.goto(f"{site}/tasks")
            assert "SUCCESS" in page.locator(f"tr:has(a[href*='{good.id}'])").inner_text()
            page.screenshot(path=tmp_path / "tasks.png")
            page.goto(site)
            assert "Online" in page.locator("tr", has_text="one@shop").inner_text()


def test_django_celery_results():
    result = chord([tasks.add.s(1, 2), tasks.add.s(3, 4)], tasks.add.s([0])).delay()

    assert result.get(PATIENCE) == [3, 7, 0]
    assert rows("django_celery_results.TaskResult").get(task_id=result.id).worker == "one@shop"


def test_django_celery_beat():
    interval = rows("django_celery_beat.IntervalSchedule").create(every=1, period="seconds")
    rows("django_celery_beat.PeriodicTask").create(
        name="tick", task="shop.tick", args='["beat"]', interval=interval
    )

    with celery("beat", "--scheduler=django"):
        wait_until(lambda: int(tasks.redis.get("beat") or 0) >= 2, "the task runs twice")


def test_celery_redbeat():
    RedBeatSchedulerEntry("tick", "shop.tick", 1, args=["red"], app=tasks.app).save()

    with celery("beat", "--scheduler=redbeat.RedBeatScheduler", "--max-interval=1"):
        wait_until(lambda: int(tasks.redis.get("red") or 0) >= 2, "the task runs twice")


def test_celery_batches():
    for number in (1, 20, 300):
        tasks.count.delay(number)

    assert wait_until(lambda: tasks.redis.get("counted"), "the batch runs") == b"321"
    completed = rows("django_pgjobs.CompletedJob").filter(
        job_name="shop.count", status="completed"
    )
    wait_until(lambda: completed.count() == 3, "its jobs complete")


def test_celery_progress():
    result = tasks.export.delay()

    wait_until(lambda: result.state == "PROGRESS", "the task reports")
    assert Progress(result).get_info()["progress"]["percent"] == 25
    tasks.redis.rpush("export", 1)
    result.get(PATIENCE)


def test_celery_once():
    first = tasks.once.delay()

    with pytest.raises(AlreadyQueued):
        tasks.once.delay()
    tasks.redis.rpush("once", 1)
    first.get(PATIENCE)
    wait_until(lambda: not tasks.redis.keys("qo_*"), "the lock is released")


def test_celery_singleton():
    first = tasks.single.delay()

    assert tasks.single.delay().id == first.id
    tasks.redis.rpush("single", 1, 1)
    wait_until(lambda: tasks.single.delay().id != first.id, "the lock is released")


def test_django_structlog():
    with structlog.contextvars.bound_contextvars(order=7):
        result = tasks.context.delay()

    assert result.get(PATIENCE)["structlog"].items() >= {("order", 7), ("task_id", result.id)}


def test_django_guid():
    set_guid(guid := uuid4().hex)

    assert tasks.context.delay().get(PATIENCE)["guid"] == guid


def test_opentelemetry_instrumentation_celery():
    with trace.get_tracer(__name__).start_as_current_span("request") as span:
        result = tasks.context.delay()

    assert result.get(PATIENCE)["trace"] == span.get_span_context().trace_id


def test_django_health_check():
    from health_check.contrib.celery import Ping

    check = Ping(app=tasks.app, timeout=timedelta(seconds=3))

    assert asyncio.run(check.get_result()).error is None


def test_django_post_office():
    from post_office import mail
    from post_office.models import STATUS

    email = mail.send(["jane@example.com"], "shop@example.com", subject="Receipt")

    wait_until(
        rows("post_office.Email").filter(pk=email.pk, status=STATUS.sent).exists, "it is sent"
    )
