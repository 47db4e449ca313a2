"""A job with several limits does not starve, and holds none of them for ever."""

from __future__ import annotations

import pytest

from django_pgjobs import Limit, enqueue_many, models
from django_pgjobs.definitions.registry import registry
from django_pgjobs.maintenance.unblocking.gates import GateKeeper, GatePruner
from django_pgjobs.models.internal import Reservation
from django_pgjobs.operations import actions
from django_pgjobs.testing import advance
from tests.worker.turns import Turns

A, B = Limit("a", concurrency=1), Limit("b", concurrency=1)


class Contest:
    """Two busy limits whose jobs end in turn, and an urgent job that needs both."""

    def __init__(self, connection, declare):
        def handler(): ...

        a, b, both = (
            declare(name=name, limits=limits)(handler)
            for name, limits in (("a", [A]), ("b", [B]), ("both", [A, B]))
        )
        self.worker = Turns(connection, registry)
        enqueue_many([a.prepare(), b.prepare()])
        self.running = self.worker.begin()
        self.urgent = both.using(priority=10).enqueue()
        enqueue_many([a.prepare(), b.prepare()] * 20)
        self.begin()

    def begin(self):
        for _ in range(3):
            self.running += self.worker.begin(room=50)

    def step(self):
        self.worker.end(self.running.pop(0))
        self.begin()

    def until_reserved(self):
        for _ in range(4):
            self.step()
            if Reservation.objects.filter(costs__isnull=False).exists():
                # A slow machine must not outlast it.
                self.worker.connection.execute(
                    "UPDATE pgjobs_reservations SET expires_at = now() + interval '10 min'"
                )
                return
        pytest.fail("Nothing was reserved.")

    @property
    def names(self):
        return sorted(job.job_name for job in self.running)


@pytest.fixture
def contest(connection, declare):
    contest = Contest(connection, declare)
    contest.until_reserved()
    assert contest.names == ["b"]
    return contest


def test_it_starts_when_its_last_limit_is_free(contest):
    contest.step()

    assert contest.names == ["both"]
    assert not Reservation.objects.exists()
    contest.step()
    assert contest.names == ["a", "b"]


def test_a_closed_limit_does_not_keep_the_other_idle(connection, contest):
    models.Limit.objects.filter(name="b").update(at_a_time_override=0)
    contest.step()
    advance("11m")

    GateKeeper(listen=False).run_once(connection, batch_size=10)
    contest.begin()

    assert contest.names == ["a"]


def test_a_cancelled_job_reserves_nothing(connection, contest):
    actions.cancel(None, [contest.urgent.id])

    GateKeeper(listen=False).run_once(connection, batch_size=10)
    GatePruner().run_once(connection, batch_size=10)
    contest.begin()

    assert contest.names == ["a", "b"]
    assert not Reservation.objects.exists()


@pytest.mark.parametrize(("paused", "running"), [("both", ["a", "b"]), ("other", ["b"])])
def test_nothing_stays_reserved_for_a_paused_job(contest, connection, paused, running):
    actions.pause_job(None, paused)
    for job in [job for job in contest.running if job.job_name == "a"]:
        contest.running.remove(job)
        contest.worker.end(job)

    GateKeeper(listen=False).run_once(connection, batch_size=10)
    contest.begin()

    assert contest.names == running
