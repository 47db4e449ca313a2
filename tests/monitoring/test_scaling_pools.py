"""The wanted slots of each pool, in a queue whose jobs use several."""

from __future__ import annotations

from datetime import timedelta
from math import inf

import pytest

from django_pgjobs.commands import schedule_command
from django_pgjobs.exceptions import OperationError
from django_pgjobs.monitoring import read_wanted_slots, scaling
from django_pgjobs.monitoring.metrics import read_samples
from django_pgjobs.store.monitoring.queues import QueueState
from django_pgjobs.store.monitoring.statistics import QueueHistory, Statistic, add_statistics
from tests import factories

#: Nine in ten attempts took a second, and the others a minute.
PAST = [
    Statistic("completed", "default", "fetch", inf, 9, 9 * 10**6),
    Statistic("completed", "default", "resize", inf, 1, 60 * 10**6),
]


@pytest.fixture(autouse=True)
def jobs(connection, declare):
    schedule_command("check", cron="@daily", name="backup")

    @declare(name="fetch")
    async def fetch() -> None: ...

    @declare(name="resize", pool="processes")
    def resize() -> None: ...


@pytest.fixture
def running():
    for name in ["fetch"] * 4 + ["resize"] * 3 + ["backup"] * 2 + ["unknown"]:
        factories.running_job(job_name=name)


@pytest.mark.usefixtures("running")
def test_running_jobs_count_for_their_own_pool():
    expected = {"async": 4, "processes": 3, "commands": 2, "threads": 1}

    assert {pool: read_wanted_slots(pools=pool) for pool in expected} == expected
    assert read_wanted_slots(pools=["processes", "commands"]) == 5
    assert read_wanted_slots("mail", pools="async") == 0
    assert ("pgjobs_pool_wanted_slots", ("default", "async"), 4) in read_samples()


@pytest.mark.usefixtures("running")
def test_all_jobs_count_by_default():
    assert read_wanted_slots() == 10


def test_a_backlog_has_the_run_time_and_age_of_its_own_pool(connection):
    add_statistics(connection, PAST)
    late = factories.server_now() - timedelta(hours=1)
    factories.pending_jobs(3, job_name="resize", scheduled_at=late)
    factories.pending_jobs(40, job_name="fetch")

    assert read_wanted_slots(pools="processes") == 6
    assert read_wanted_slots(pools="async") == 1
    assert read_wanted_slots(pools="threads") == 0


def test_each_pool_gets_its_share_of_the_arrivals(connection):
    nothing = [0] * 60
    history = QueueHistory("default", nothing, nothing, nothing, [600] * 60, nothing)

    wanted = scaling.read_slots_by_pool(connection, [QueueState("default")], [history], PAST)

    assert wanted["default", "async"] == 12
    assert wanted["default", "processes"] == 75


def test_a_misspelled_pool_does_not_scale_to_zero():
    with pytest.raises(OperationError, match="'thread'"):
        read_wanted_slots(pools="thread")
