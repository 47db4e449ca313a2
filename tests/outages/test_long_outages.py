"""Outages that outlast a lease: a hosted failover, and a worker that is cut off alone."""

from __future__ import annotations

import fcntl
import json
import signal
from contextlib import ExitStack
from dataclasses import replace
from threading import Event

import pytest

from django_pgjobs.conf.default_settings import PgJobsSettings
from django_pgjobs.management.worker_process import LONGEST_DRAIN
from tests.fixtures.database import url_of
from tests.fixtures.workers import PATIENCE, wait_until
from tests.outages.deployment import COMPLETED, Deployment
from tests.own_server import make_synchronous

pytestmark = [pytest.mark.exhaustive, pytest.mark.timeout(600)]

JOBS = "tests.outages.long_jobs"
REPEATED = ("completed", 1, None, 2)
TIMERS = "LEASE_DURATION HEARTBEAT_INTERVAL REAPER_INTERVAL POLL_INTERVAL SHUTDOWN_TIMEOUT"

_defaults = PgJobsSettings.from_mapping({})
UNSCALED = {name: getattr(_defaults, name.lower()).total_seconds() for name in TIMERS.split()}
SCALED = {"LEASE_DURATION": 6, "SHUTDOWN_TIMEOUT": 1, "TIMEOUT_GRACE": 1}


class Site(Deployment):
    """A deployment whose calls hang until ``answer_calls``."""

    def __init__(self, stack, folder):
        super().__init__(stack, folder)
        self.configure()
        self._calls = self.enter((folder / "call.gate").open("w"))
        fcntl.flock(self._calls, fcntl.LOCK_EX)

    def configure(self, **settings):
        values = {"JOB_MODULES": [JOBS], **settings}
        self.processes.environment["PGJOBS_TEST_SETTINGS"] = json.dumps(values)

    def directly(self):
        """Return a starter of processes that bypass the proxy."""
        return replace(self.processes, database_url=url_of(self.processes.connection))

    def run(self, *names, group=None):
        """Enqueue jobs, and return their ids once they have started."""
        ids = [self.add(name, group) for name in names]
        for job_id in ids:
            self.processes.wait_for_start(job_id)
        return ids

    def add(self, name, group=None):
        attempts = 1 if name in {"backup", "charge"} else 3
        row = self.processes.connection.execute(
            "INSERT INTO jobs_active (epoch, created_at, scheduled_at, status, job_name, "
            "max_attempts, payload, group_key) "
            "SELECT last_value, now(), now(), 'pending', %s, %s, '{}', %s FROM jobs_epoch "
            "RETURNING id",
            [name, attempts, group],
        )
        return row.fetchone()[0]

    def open(self, gate):
        (self.processes.folder / f"{gate}.gate").touch()

    def answer_calls(self):
        fcntl.flock(self._calls, fcntl.LOCK_UN)

    def wait_for_line(self, text):
        wait_until(lambda: text in self.worker.output(), text, patience=2 * PATIENCE)

    def lose_primary(self):
        """Crash the server, and return its synchronous standby."""
        standby = self.enter(self.server.standby())
        make_synchronous(self.server)
        self.server.stop("immediate")
        return standby


@pytest.fixture
def site(tmp_path):
    with ExitStack() as stack:
        yield Site(stack, tmp_path)


def let_pass(seconds):
    """Let an outage last. Its length is the input of these tests."""
    Event().wait(seconds)


@pytest.mark.parametrize(
    ("durations", "outage", "lag"), [(SCALED, 15, 0), (UNSCALED, 120, 15)], ids=["scaled", "real"]
)
def test_a_failover_repeats_only_an_exclusive_job(site, durations, outage, lag):
    site.worker = site.processes.worker("--no-maintain", durations=durations)
    once = site.run("export", "backup", "charge", "fetch", "mail", "mail", "mail")
    exclusive = site.run("rebuild")
    # Exclusive too, and in its second attempt, but it finishes as the outage begins.
    once.append(site.add("report"))
    site.processes.wait_for_start(once[-1], claim=2)

    standby = site.lose_primary()
    site.open("mail")
    let_pass(outage)
    standby.promote()
    # A reaper that has never run grants the shortest grace period, and gets there first.
    site.move_to(standby)
    if lag:
        site.address.darken()
    site.directly().maintenance(durations)
    if lag:
        let_pass(lag)
        site.address.lighten()
    site.processes.wait_for_start(*exclusive, claim=2)
    site.open("work")
    site.answer_calls()

    assert site.ends(once + exclusive) == [COMPLETED] * len(once) + [REPEATED]
    assert site.worker.popen.poll() is None


@pytest.mark.parametrize("tolerance", [None, 10])
def test_outcomes_wait_beside_a_stuck_call_for_longer_than_a_shutdown_may_take(site, tolerance):
    site.configure(OUTAGE_TOLERANCE=tolerance)
    site.worker = site.processes.worker("--no-maintain", durations=SCALED)
    *mails, stuck = site.run("mail", "mail", "fetch")

    standby = site.lose_primary()
    site.open("mail")
    site.wait_for_line("waiting for the database")
    let_pass(LONGEST_DRAIN.total_seconds() + 5)
    standby.promote()
    site.move_to(standby)

    assert site.worker.wait() == 1
    site.answer_calls()
    site.processes.worker("--maintain", durations=SCALED)
    assert site.ends(mails) == [COMPLETED, COMPLETED]
    assert [one.claim for one in site.processes.events("end") if one.job_id == stuck] == [2]


@pytest.mark.parametrize("tolerance", [None, 300])
def test_a_worker_that_is_cut_off_exits_to_end_a_stuck_job_of_a_group(site, tolerance):
    site.configure(OUTAGE_TOLERANCE=tolerance)
    site.worker = site.processes.worker("--no-maintain", durations=SCALED)
    site.run("fetch", group="account")
    site.run("mail")

    site.address.darken()
    site.open("mail")

    assert site.worker.wait() == 1


@pytest.mark.parametrize("durations", [SCALED, UNSCALED], ids=["scaled", "real"])
def test_a_worker_that_was_cut_off_alone_stops_its_handler_and_records_nothing(site, durations):
    site.worker = site.processes.worker("--no-maintain", durations=durations)
    running, finished = site.run("export", "fetch")

    site.address.darken()
    other = site.directly().worker("--maintain", durations=durations)
    site.wait_for_line("jobs go on")
    for job_id in (running, finished):
        site.processes.wait_for_start(job_id, claim=2)
    other.suspend()
    site.answer_calls()
    wait_until(lambda: site.processes.events("end"), "the first call returns")
    site.address.lighten()
    site.wait_for_line(f"job force stopped: id={running}")

    assert site.execute("SELECT FROM jobs_completed").rowcount == 0
    other.send(signal.SIGCONT)
    site.open("work")
    site.processes.wait_until_empty()
    assert site.processes.value("SELECT result FROM jobs_completed WHERE id = %s", running) == 2
    assert [one.claim for one in site.processes.events("end") if one.job_id == running] == [2]
    assert site.worker.popen.poll() is None
