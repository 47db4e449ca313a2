"""One night with every kind of incident that the overview is made for, one after another.

Each time, the overview and ``pgjobs_health`` list the incident first, and pressing its button
in a browser fixes it.
"""

from __future__ import annotations

import json
from contextlib import suppress
from datetime import timedelta

import psycopg
import pytest
from django.contrib.auth.models import User
from django.core.management import call_command
from django.urls import reverse

from django_pgjobs import enqueue_many
from django_pgjobs.maintenance.inspector import Inspector
from django_pgjobs.monitoring.database import server_checks
from django_pgjobs.operations import actions
from django_pgjobs.operations.actions.queues import set_target
from tests.acceptance.jobs import bill, call_back, gated, quick
from tests.fixtures.workers import wait_until

#: Longer than the test: only the button ends it.
LEASE = timedelta(minutes=5)

pytestmark = [pytest.mark.exhaustive, pytest.mark.timeout(300)]


@pytest.fixture
def says(processes, settings, client, capsys):
    """Return a function to wait until both list a problem with these values first, or none."""
    # Longer than the workers' interval, so that a late heartbeat does not top the list.
    settings.PGJOBS = {"LEASE_DURATION": LEASE, "HEARTBEAT_INTERVAL": timedelta(seconds=3)}
    client.force_login(User.objects.create_superuser("anna"))
    address = reverse("admin:app_list", args=["django_pgjobs"])

    def first():
        capsys.readouterr()
        with suppress(SystemExit):
            call_command("pgjobs_health")
        told = json.loads(capsys.readouterr().out)["problems"]
        shown = client.get(address).context["problems"]
        return [told[0] if told else "", str(shown[0][0]) if shown else ""]

    def says(*values):
        told = []

        def do():
            told[:] = first()
            return all(all(v in one for v in values) if values else not one for one in told)

        try:
            wait_until(do, "they say so")
        except AssertionError:
            pytest.fail(f"Expected a problem with {values}, but got {told}")

    return says


@pytest.fixture
def fix(visitor):
    """Return a function that presses the button of the first problem, and confirms."""
    page = visitor.open(reverse("admin:index"), scripts=False)

    def fix(button, confirmation=None):
        page.goto(reverse("admin:app_list", args=["django_pgjobs"]))
        page.locator("#problems li").first.get_by_text(button, exact=True).click()
        if confirmation:
            page.get_by_label("Reason").fill("It is fixed.")
            page.get_by_role("button", name=confirmation).click()
        return page

    return fix


def test_the_night(processes, says, fix, tmp_path):
    durations = {"LEASE_DURATION": LEASE.total_seconds()}
    processes.maintenance(durations)
    worker = processes.worker(durations=durations)
    says()

    # A queue is paused and forgotten.
    set_target(None, "default", timedelta(seconds=1))
    actions.pause(None, "default")
    quick.enqueue()
    says("'default'", "paused", "1 job")
    fix("Resume default…", "Resume queue")
    says()

    # A release has a bug.
    release = tmp_path / "release"
    enqueue_many(bill.prepare(release=str(release)) for _ in range(3))
    says("3 ", "tests.acceptance.jobs.bill", "dead", "KeyError")
    release.touch()
    fix("Retry…", "Retry 3 jobs")
    says()

    # The host of a webhook does not answer.
    host = tmp_path / "host"
    enqueue_many(call_back.prepare(host=str(host)) for _ in range(20))
    says("'their host'", "open")
    host.touch()
    state = "SELECT state FROM breakers WHERE name = 'their host'"
    fix("Probe now")
    wait_until(lambda: processes.value(state) != "half_open", "the probe has decided")
    # Workers report once a second: a failure from just before may be taken for the probe's.
    if processes.value(state) == "open":
        fix("Probe now")
    processes.wait_until_empty()
    says()

    # A worker is killed with a job in flight.
    gate = tmp_path / "gate"
    job = gated.enqueue(gate=str(gate))
    processes.wait_for_start(job.id)
    worker.kill()
    processes.worker(durations=durations)
    says(f"Worker {worker.pid} on ")
    gate.touch()
    fix("Recover jobs now…", "Recover jobs")
    processes.wait_for_status(job.id, "completed")
    says()


@pytest.mark.exhaustive
def test_a_transaction_left_open_is_reported(processes, says, fix, connect, monkeypatch):
    processes.maintenance()
    says()
    monkeypatch.setattr(server_checks, "LONGEST_IDLE", timedelta(seconds=1))
    forgetful = connect(autocommit=False)
    forgetful.execute("CREATE TEMPORARY TABLE report ()")
    idle = "SELECT now() - state_change > interval '1 s' FROM pg_stat_activity WHERE pid = %s"
    wait_until(lambda: processes.value(idle, forgetful.info.backend_pid), "it has been idle")
    # Maintenance does so once a minute.
    Inspector().run_once(processes.connection, batch_size=1)
    says("idle transaction", "vacuum")
    advice = fix("How to fix it").locator("pre", has_text=f"({forgetful.info.backend_pid})")
    processes.connection.execute(advice.inner_text())
    with pytest.raises(psycopg.OperationalError):
        forgetful.execute("SELECT pg_sleep(10)")
    Inspector().run_once(processes.connection, batch_size=1)
    says()
