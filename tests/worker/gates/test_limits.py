"""Limits hold across all workers, and no job stays blocked while its limit has permits."""

from __future__ import annotations

from datetime import timedelta

import pytest

from django_pgjobs import Limit
from django_pgjobs.definitions.registry import Registry
from django_pgjobs.maintenance.unblocking.gates import GateKeeper
from django_pgjobs.models import ActiveJob, TenantConfig
from django_pgjobs.models import Limit as LimitRow
from django_pgjobs.store.claim.claiming import stage_jobs
from tests import factories
from tests.store import calls
from tests.worker.turns import Turns, registry_of

pytestmark = pytest.mark.quick

ONE = {"limits": [Limit("one", concurrency=1)]}
PAST = timedelta(seconds=1)


def held() -> dict[str | None, int]:
    """Return how many jobs wait for what."""
    found: dict[str | None, int] = {}
    for gate in ActiveJob.objects.filter(status="blocked").values_list("held_by", flat=True):
        found[gate] = found.get(gate, 0) + 1
    return found


def test_a_limit_holds_and_the_next_job_is_unblocked_at_once(connection):
    worker = Turns(connection, registry_of(concurrency=2))
    jobs = factories.pending_jobs(4)

    begun = worker.begin()

    assert [job.id for job in begun] == [job.id for job in jobs[:2]]
    assert held() == {"limit tests.noop": 2}
    worker.end(begun[0])
    assert [job.id for job in worker.begin()] == [jobs[2].id]
    assert worker.begin() == []


def test_a_blocked_job_counts_as_never_claimed(connection):
    worker = Turns(connection, registry_of(**ONE))
    factories.pending_jobs(2)

    worker.begin()

    waiting = ActiveJob.objects.get(status="blocked")
    assert (waiting.attempt, waiting.claims, waiting.started_at) == (0, 0, None)


def test_two_workers_share_a_limit(connect):
    registry = registry_of(**ONE)
    workers = [Turns(connect(), registry, name) for name in ("worker-a", "worker-b")]
    factories.pending_jobs(3)

    begun = [job for worker in workers for job in worker.begin(room=1)]

    assert len(begun) == 1
    workers[0].end(*begun)
    assert len([job for worker in workers for job in worker.begin()]) == 1


def test_each_value_of_an_argument_and_each_tenant_has_the_limit_for_itself(connection):
    limits = [Limit("customers", concurrency=1, by="customer", per_tenant=True)]
    worker = Turns(connection, registry_of(limits=limits))
    for tenant_id, customer in [(1, 7), (1, 7), (1, 8), (2, 7)]:
        factories.pending_job(tenant_id=tenant_id, payload={"customer": customer})

    assert len(worker.begin()) == 3
    assert held() == {"limit customers/tenant 1,7": 1}


def test_a_job_takes_as_much_as_its_argument_says_and_never_more_than_there_is(connection):
    limits = [Limit("tokens", concurrency=10, cost="tokens")]
    worker = Turns(connection, registry_of(limits=limits))
    jobs = [factories.pending_job(payload={"tokens": tokens}) for tokens in (4, 7, 5, 99)]

    begun = worker.begin()

    assert [job.id for job in begun] == [jobs[0].id]
    worker.end(*begun)
    # The next in line needs 7; the one behind it would not fit beside it.
    begun = worker.begin()
    assert [job.id for job in begun] == [jobs[1].id]
    worker.end(*begun)
    assert [job.id for job in worker.drain()] == [jobs[2].id, jobs[3].id]


def test_a_job_is_not_unblocked_for_less_room_than_it_needs(connection):
    """Else it would be claimed and refused again and again."""
    worker = Turns(connection, registry_of(limits=[Limit("x", concurrency=4, cost="cost")]))
    for cost in (2, 2, 4):
        factories.pending_job(payload={"cost": cost})
    first, second = worker.begin()

    worker.end(first)
    assert held() == {"limit x": 1}
    worker.end(second)
    assert held() == {}


@pytest.mark.parametrize("bound", ["concurrency", "per_hour"])
def test_a_limit_holds_before_its_first_use(connection, bound):
    """A sum of no rows is null, which must not pass for no bound."""
    factories.pending_jobs(3)

    assert len(Turns(connection, registry_of(limits=[Limit("x", **{bound: 1})])).begin()) == 1


def test_a_job_gets_all_its_limits_or_none(connection):
    wide, narrow = Limit("wide", concurrency=2), Limit("narrow", concurrency=1)
    worker = Turns(connection, registry_of(limits=[wide, narrow]))
    factories.pending_jobs(2)

    worker.begin()

    assert held() == {"limit narrow": 1}
    query = "SELECT gate, count(*) FROM job_seats GROUP BY gate ORDER BY gate"
    assert connection.execute(query).fetchall() == [("limit narrow", 1), ("limit wide", 1)]


def test_an_unblocked_job_that_cannot_start_unblocks_the_next(connection):
    """Else a line would stand still beside a limit that has room."""
    registry = registry_of(limits=[Limit("shared", concurrency=1)])
    both = registry_of(limits=[Limit("shared", concurrency=1), Limit("closed", concurrency=0)])
    worker, other = Turns(connection, registry), Turns(connection, both, "worker-b")
    factories.pending_jobs(3)
    begun = worker.begin()
    assert held() == {"limit shared": 2}
    worker.end(*begun)

    # The one that is called also needs what is closed, for this worker.
    assert other.begin() == []

    assert held() == {"limit closed": 1}
    assert len(worker.begin()) == 1


def test_the_oldest_of_a_tenant_comes_before_a_stream_of_new_ones(connection):
    worker = Turns(connection, registry_of(**ONE))
    oldest = factories.pending_jobs(3)
    begun = worker.begin()
    for _ in range(2):
        worker.end(*begun)
        # It is claimed before the one that is called can be.
        ActiveJob.objects.filter(status="pending").update(queue_name="later")
        factories.pending_job()
        assert worker.begin() == []
        ActiveJob.objects.filter(queue_name="later").update(queue_name="default")
        begun = worker.begin()

    assert begun[0].id == oldest[2].id


def test_blocked_tenants_take_turns(connection):
    worker = Turns(connection, registry_of(**ONE))
    factories.pending_jobs(20, tenant_id=7)
    begun = worker.begin(room=50)
    factories.pending_jobs(2, tenant_id=9)
    assert worker.begin(room=50) == []

    tenants = []
    for _ in range(5):
        worker.end(*begun)
        begun = worker.begin()
        tenants += [job.tenant_id for job in begun]

    assert tenants == [9, 7, 9, 7, 7]


def test_a_zombie_frees_no_other_jobs_permit(connection):
    registry = registry_of(**ONE)
    zombie, second, third = (Turns(connection, registry, f"worker-{name}") for name in "abc")
    factories.pending_jobs(3)
    (lost,) = zombie.begin()
    connection.execute(
        "UPDATE jobs_active SET lease_expires = now() - interval '1 s' WHERE id = %s", [lost.id]
    )
    calls.reap(connection)
    GateKeeper().run_once(connection, batch_size=10)
    assert len(second.begin()) == 1

    assert calls.complete(connection, lost, worker="worker-a") == []
    zombie.unblocker.unblock_after(connection, [lost])

    assert third.begin() == []


def test_an_attempt_that_failed_frees_its_limit_while_it_backs_off(connection):
    worker = Turns(connection, registry_of(**ONE))
    factories.pending_jobs(2)
    (begun,) = worker.begin()

    worker.fail(begun, delay=timedelta(hours=1))

    assert [job.id for job in worker.begin()] != [begun.id]


class TestRates:
    """Rate limits hold in every window of the period's length."""

    LIMITS = (Limit("api", per_minute=3),)

    def back(self, connection, seconds: int) -> None:
        """Let time pass for what was used."""
        connection.execute(
            "UPDATE limit_uses SET used_at = used_at - %s * interval '1 s'", [seconds]
        )

    def test_a_finished_job_counts_for_the_whole_period(self, connection):
        worker = Turns(connection, registry_of(limits=self.LIMITS))
        factories.pending_jobs(7)

        begun = worker.begin()

        assert len(begun) == 3
        worker.end(*begun)
        assert worker.begin() == []
        assert 30 < worker.unblocker.due_in() <= 61
        self.back(connection, 61)
        GateKeeper().run_once(connection, batch_size=10)
        assert len(worker.begin()) == 3

    def test_no_window_has_more_than_the_limit_says(self, connection):
        worker = Turns(connection, registry_of(limits=self.LIMITS))
        first = factories.pending_job()
        worker.end(*worker.begin())
        self.back(connection, 40)
        factories.pending_jobs(5)

        assert len(worker.begin()) == 2
        self.back(connection, 21)

        # The first is over, and the two others are not.
        GateKeeper().run_once(connection, batch_size=10)
        assert len(worker.begin()) == 1
        assert first.id not in ActiveJob.objects.values_list("id", flat=True)

    def test_costs_add_up(self, connection):
        limits = [Limit("api", per_minute=10, cost="size")]
        worker = Turns(connection, registry_of(limits=limits))
        for size in (6, 4, 1):
            factories.pending_job(payload={"size": size})

        assert len(worker.begin()) == 2

    def test_a_job_that_costs_thousands_has_its_turn(self, connection):
        limits = [Limit("tokens", per_minute=90_000, cost="tokens")]
        worker = Turns(connection, registry_of(limits=limits))
        for _ in range(2):
            factories.pending_job(payload={"tokens": 50_000})
        worker.end(*worker.begin())

        self.back(connection, 62)
        GateKeeper().run_once(connection, batch_size=10)

        assert len(worker.begin()) == 1

    def test_a_worker_unblocks_jobs_when_the_limit_has_permits_again(self, connection):
        worker = Turns(connection, registry_of(limits=[Limit("api", per_second=1)]))
        factories.pending_jobs(2)
        worker.end(*worker.begin())

        self.back(connection, 2)
        worker.unblocker._due = {
            gate: (0.0, turn) for gate, (_, turn) in worker.unblocker._due.items()
        }

        assert len(worker.begin()) == 1


class TestOperators:
    """Limits are changed while workers run."""

    def change(self, connection, at_a_time: int | None) -> None:
        LimitRow.objects.update(at_a_time_override=at_a_time)
        GateKeeper().run_once(connection, batch_size=10)

    def test_raising_a_limit_starts_jobs_and_lowering_it_stops_none(self, connection):
        worker = Turns(connection, registry_of(**ONE))
        factories.pending_jobs(9)
        begun = [worker.begin()]

        for at_a_time in (4, 2, None):
            self.change(connection, at_a_time)
            begun.append(worker.begin())

        assert [len(jobs) for jobs in begun] == [1, 3, 0, 0]
        worker.end(*begun[0], *begun[1])
        assert len(worker.begin()) == 1

    def test_zero_closes_a_limit(self, connection):
        worker = Turns(connection, registry_of(**ONE))
        worker.begin()
        self.change(connection, 0)
        factories.pending_job()

        assert worker.begin() == []

    def test_an_operators_override_survives_a_new_declaration(self, connection):
        Turns(connection, registry_of(**ONE)).begin()
        self.change(connection, 5)

        Turns(connection, registry_of(limits=[Limit("one", per_hour=7)])).begin()

        limit = LimitRow.objects.get()
        assert (limit.at_a_time, limit.at_a_time_override) == (None, 5)
        assert (limit.per_period, limit.period) == (7, timedelta(hours=1))

    def test_an_operator_who_has_locked_a_limit_delays_no_other_job(self, connect):
        factories.LimitFactory(name="one")
        factories.pending_job()
        connection = connect(options="-c lock_timeout=50ms")
        other = connect()
        with other.transaction():
            other.execute("UPDATE limits SET at_a_time_override = 1")

            assert (
                len(Turns(connection, registry_of(limits=[Limit("one", concurrency=2)])).begin())
                == 1
            )


class TestMissingRows:
    """A limit holds from its first job on, also when its row could not be written at once."""

    def test_a_new_limit_holds_while_the_row_of_another_is_locked(self, connect):
        old, new = Limit("old", concurrency=9), Limit("new", concurrency=1)
        factories.LimitFactory(name="old", at_a_time=9)
        factories.pending_jobs(3)
        connection = connect(options="-c lock_timeout=50ms")
        other = connect()
        with other.transaction():
            other.execute("UPDATE limits SET at_a_time_override = 5")

            assert len(Turns(connection, registry_of(limits=[old, new])).begin()) == 1

    def test_a_changed_limit_is_written_as_soon_as_its_row_is_free(self, connect):
        factories.LimitFactory(name="one", at_a_time=3)
        connection, other = connect(), connect()
        worker = Turns(connection, registry_of(**ONE))
        with other.transaction():
            other.execute("SELECT FROM limits FOR UPDATE")
            worker.begin()
        worker.admission.declared._store_at = 0.0

        worker.begin()

        assert LimitRow.objects.get().at_a_time == 1

    def test_no_job_starts_at_a_limit_that_cannot_be_written(self, connect):
        connection = connect(options="-c lock_timeout=50ms")
        other = connect()
        worker = Turns(connection, registry_of(**ONE))
        factories.pending_jobs(3)
        with other.transaction(force_rollback=True):
            other.execute("INSERT INTO limits (name) VALUES ('one')")

            assert worker.begin() == []
            assert held() == {"limit one": 3}

        worker.admission.declared._store_at = 0.0
        worker.admission.prepare(connection)
        GateKeeper().run_once(connection, batch_size=10)
        assert len(worker.begin()) == 1

    def test_a_limit_whose_row_was_deleted_is_written_again(self, connection):
        worker = Turns(connection, registry_of(**ONE))
        worker.begin()
        LimitRow.objects.all().delete()
        factories.pending_jobs(3)

        assert worker.begin() == []

        worker.admission.prepare(connection)
        GateKeeper().run_once(connection, batch_size=10)
        assert len(worker.begin()) == 1


class TestLateDefinitions:
    """A module that is not called jobs.py is imported with the first job that needs it."""

    def test_the_limits_of_a_job_hold_for_the_first_ones_too(self, connection):
        registry = Registry()
        (late,) = registry_of(**ONE)

        def find(name):
            registry.add(late)
            return late

        registry.finders.append(find)
        worker = Turns(connection, registry)
        factories.pending_jobs(3)

        assert len(worker.begin()) == 1
        assert held() == {"limit one": 2}

    def test_a_module_may_also_be_imported_by_others(self, connection):
        registry = Registry()
        worker = Turns(connection, registry)
        worker.admission.prepare(connection)
        registry.add(*registry_of(**ONE))
        factories.pending_jobs(3)

        assert len(worker.begin()) == 1


@pytest.mark.parametrize(
    ("limits", "begin"),
    [([], 3), ([Limit("daily", per_day=1, by="shop")], 3), ([Limit("daily", per_day=1)], 0)],
    ids=["removed", "with a key", "unchanged"],
)
def test_no_job_stays_blocked_by_a_removed_limit(connection, limits, begin):
    for shop in range(4):
        factories.pending_job(payload={"shop": shop})
    Turns(connection, registry_of(limits=[Limit("daily", per_day=1)])).begin()

    assert len(Turns(connection, registry_of(limits=limits)).begin()) == begin


class TestSweep:
    @pytest.mark.parametrize("obstacle", ["cap", "queue"])
    def test_unclaimed_jobs_do_not_hold_up_a_gate(self, connection, obstacle):
        worker = Turns(connection, registry_of(**ONE))
        factories.pending_jobs(20, tenant_id=1)
        (running,) = worker.begin(room=20)
        if obstacle == "cap":
            TenantConfig.objects.create(tenant_id=1, max_concurrent_jobs=0)
        else:
            ActiveJob.objects.filter(status="blocked").update(queue_name="unserved")
        other = factories.pending_job(tenant_id=2)
        assert worker.begin() == []
        calls.complete(connection, running)

        keeper = GateKeeper(listen=False)
        for _ in range(2):
            keeper.run_once(connection, batch_size=100)

        assert [job.id for job in worker.begin()] == [other.id]

    """What a worker leaves undone that dies."""

    def test_maintenance_unblocks_a_gate_that_workers_missed(self, connection):
        worker = Turns(connection, registry_of(**ONE))
        factories.pending_jobs(2)
        (begun,) = worker.begin()
        calls.complete(connection, begun)
        assert worker.begin() == []

        report = GateKeeper().run_once(connection, batch_size=10)

        assert report.notes == {"unblocked": 1}
        assert len(worker.begin()) == 1

    def test_it_covers_all_gates(self, connection, monkeypatch):
        monkeypatch.setattr("django_pgjobs.maintenance.unblocking.gates.GATES_AT_MOST", 2)
        for number in range(5):
            factories.ActiveJobFactory(status="blocked", held_by=f"limit x/{number}", held_cost=1)
        keeper = GateKeeper()

        unblocked = [keeper.run_once(connection, batch_size=10).notes for _ in range(4)]

        assert unblocked == [{"unblocked": 2}, {"unblocked": 2}, {"unblocked": 1}, None]

    def test_it_ignores_jobs_that_a_breaker_blocks(self, connection):
        factories.ActiveJobFactory(status="blocked", held_by="breaker bank")

        assert GateKeeper().run_once(connection, batch_size=10).notes is None


def test_a_job_that_is_to_be_cancelled_is_released_and_not_left_waiting(connection):
    worker = Turns(connection, registry_of(**ONE))
    worker.admission.prepare(connection)
    factories.pending_jobs(2)
    jobs = worker.claims.claim(connection, 10)
    connection.execute(
        "UPDATE jobs_active SET cancel_requested = true WHERE id = %s", [jobs[1].id]
    )

    worker.admission.admit(connection, jobs)

    assert worker.released == [jobs[1]]


def test_a_job_whose_lease_is_lost_does_not_start(connection):
    worker = Turns(connection, registry_of(**ONE))
    factories.pending_job()
    jobs = worker.claims.claim(connection, 10)
    jobs[0].fence_token -= 1

    assert worker.admission.admit(connection, jobs) == []


@pytest.mark.parametrize("payload", [{}, {"customer": None}, []])
def test_odd_arguments_delay_no_other_job(connection, payload):
    limits = [Limit("customers", concurrency=1, by="customer", cost="customer")]
    worker = Turns(connection, registry_of(limits=limits))
    factories.pending_job(payload=payload)

    assert len(worker.begin()) == 1


@pytest.mark.slow
def test_many_blocked_jobs_do_not_delay_one_that_can_start(connection):
    worker = Turns(connection, registry_of(concurrency=0))
    factories.pending_jobs(100)
    free = factories.pending_job(job_name="tests.other")

    claims = 0
    while not (begun := worker.begin(room=1)):
        claims += 1

    assert [job.id for job in begun] == [free.id]
    assert claims < 10


def test_staging_does_not_unblock_jobs(connection):
    worker = Turns(connection, registry_of(**ONE))
    factories.pending_jobs(2)
    worker.begin()

    stage_jobs(connection, limit=10, now=factories.server_now() + PAST)

    assert held() == {"limit one": 1}
