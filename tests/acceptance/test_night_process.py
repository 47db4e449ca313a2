"""A night in which everything happens that the overview is made for, one after the other.

Each time the overview and ``pgjobs_health`` begin with what has just happened, and its button,
pressed in a browser, mends it.
"""

from __future__ import annotations

import json
from datetime import timedelta

import psycopg
import pytest
from django.contrib.auth.models import User
from django.core.management import call_command
from django.urls import reverse

from django_pgjobs import enqueue_many
from django_pgjobs.administration import operations
from django_pgjobs.administration.targets import set_target
from django_pgjobs.maintenance.inspector import Inspector
from django_pgjobs.observability import server_checks
from tests.acceptance.jobs import bill, call_back, gated, quick
from tests.fix_workers import wait_until

#: Longer than the test: only the button ends it.
LEASE = timedelta(minutes=5)

pytestmark = [pytest.mark.process, pytest.mark.thorough, pytest.mark.timeout(300)]


@pytest.fixture
def says(processes, settings, client, capsys):
    """Return a function that waits until both begin with a text, or have nothing to say."""
    settings.PGJOBS = {"LEASE_DURATION": LEASE, "HEARTBEAT_INTERVAL": timedelta(seconds=0.5)}
    client.force_login(User.objects.create_superuser("anna"))
    address = reverse("admin:app_list", args=["django_pgjobs"])

    def first():
        capsys.readouterr()
        with pytest.raises(SystemExit):
            call_command("pgjobs_health")
        told = json.loads(capsys.readouterr().out)["problems"]
        shown = client.get(address).context["problems"]
        return [told[0] if told else "", str(shown[0][0]) if shown else ""]

    def says(text):
        told = []

        def do():
            told[:] = first()
            return all(one.startswith(text) if text else not one for one in told)

        try:
            wait_until(do, "they say so", patience=20)
        except AssertionError:
            pytest.fail(f"Instead of {text!r} they say {told}")

    return says


@pytest.fixture
def mend(visitor):
    """Return a function that presses the button of the first problem, and confirms."""
    page = visitor.open(reverse("admin:index"), scripts=False)

    def mend(button, confirmation=None):
        page.goto(reverse("admin:app_list", args=["django_pgjobs"]))
        page.locator("#problems li").first.get_by_text(button, exact=True).click()
        if confirmation:
            page.get_by_label("Reason").fill("It is mended.")
            page.get_by_role("button", name=confirmation).click()
        return page

    return mend


def test_the_night(processes, says, mend, tmp_path):
    durations = {"LEASE_DURATION": LEASE.total_seconds()}
    processes.maintenance(durations)
    worker = processes.worker(durations=durations)
    says("")

    # A queue is paused and forgotten.
    set_target(None, "default", timedelta(seconds=1))
    operations.pause(None, "default")
    quick.enqueue()
    says("Queue 'default' is paused, and 1 job is pending.")
    mend("Resume default…", "Resume default")
    says("")

    # A release has a bug.
    release = tmp_path / "release"
    enqueue_many(bill.prepare(release=str(release)) for _ in range(3))
    says("3 jobs of tests.acceptance.jobs.bill are dead: KeyError.")
    release.touch()
    mend("Redrive…", "Redrive 3 jobs")
    says("")

    # The host of a webhook does not answer.
    host = tmp_path / "host"
    enqueue_many(call_back.prepare(host=str(host)) for _ in range(20))
    says("The breaker 'their host' is open, and holds back ")
    host.touch()
    state = "SELECT state FROM breakers WHERE name = 'their host'"
    mend("Probe now")
    wait_until(lambda: processes.value(state) != "half_open", "the probe has decided")
    # Workers report once a second: a failure from just before may be taken for the probe's.
    if processes.value(state) == "open":
        mend("Probe now")
    processes.wait_until_empty()
    says("")

    # A worker is killed with a job in hand.
    gate = tmp_path / "gate"
    job = gated.enqueue(gate=str(gate))
    processes.wait_for_start(job.id)
    worker.kill()
    processes.worker(durations=durations)
    says(f"Worker {worker.pid} on ")
    gate.touch()
    mend("Run them now…", "Run them now")
    processes.wait_for_status(job.id, "completed")
    says("")


def test_somebody_forgets_a_transaction(processes, says, mend, connect, monkeypatch):
    processes.maintenance()
    says("")
    monkeypatch.setattr(server_checks, "LONGEST_IDLE", timedelta(seconds=1))
    forgetful = connect(autocommit=False)
    forgetful.execute("CREATE TEMPORARY TABLE report ()")
    # Maintenance does so once a minute.
    Inspector().run_once(processes.connection, batch_size=1)
    says("An idle transaction has held back vacuum")
    advice = mend("See how to end it").locator("pre", has_text=f"({forgetful.info.backend_pid})")
    processes.connection.execute(advice.inner_text())
    with pytest.raises(psycopg.OperationalError):
        forgetful.execute("SELECT pg_sleep(10)")
    Inspector().run_once(processes.connection, batch_size=1)
    says("")
