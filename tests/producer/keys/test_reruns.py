"""A job that enqueues its own key: chains and schedules go on, and loops end."""

from __future__ import annotations

from contextlib import nullcontext
from contextvars import Context
from dataclasses import dataclass
from datetime import timedelta
from functools import partial
from itertools import count, cycle

import pytest
from django.contrib.auth.models import Group
from django.db import connection, transaction
from django.db.models.signals import post_save
from django.utils import timezone

from django_pgjobs import JobContext, get_job, operations
from django_pgjobs.exceptions import InvalidOption, LeaseLost
from django_pgjobs.models import ActiveJob, CompletedJob
from django_pgjobs.testing import advance, run_jobs
from tests.app.jobs import noop
from tests.tiers import sample

pytestmark = pytest.mark.usefixtures("tables")

LIMIT = 25
MANY = LIMIT + 3
DECLARED = {"debounce": {"debounce": 5}, "replace": {}, "atomic": {"atomic": True}, "plain": {}}

looping_kinds = pytest.mark.parametrize("kind", ["debounce", "replace", "atomic"])
poller_kinds = pytest.mark.parametrize("kind", ["debounce", "replace", "plain"])
all_kinds = pytest.mark.parametrize("kind", DECLARED)
sampled_kinds = pytest.mark.parametrize("kind", sample(DECLARED))


@dataclass
class Position:
    page: int


@pytest.fixture(autouse=True)
def receiver():
    def saved(instance, **kwargs):
        instance.on_save()

    post_save.connect(saved, Group)
    yield
    post_save.disconnect(saved, Group)


@pytest.fixture
def unique(declare, kind):
    """Return a decorator that declares a job with one key, and returns the request for it."""

    def decorate(function):
        declared = declare(unique_by=[], **DECLARED[kind])(function)
        return declared.using(replace=kind == "replace")

    return decorate


def after_commit(request, *arguments, **named):
    with transaction.atomic():
        transaction.on_commit(lambda: request.enqueue(*arguments, **named))


def through_save(request, *arguments, **named):
    """Save a row whose receiver makes an enqueue after the commit."""
    group = Group(pk=1, name="row")
    group.on_save = partial(after_commit, request, *arguments, **named)
    with transaction.atomic():
        group.save()


def drain():
    """Run jobs until none is left, and return how many have completed."""
    for _ in range(MANY + 3):
        run_jobs(max_jobs=MANY + 3, raise_errors=False)
        if not ActiveJob.objects.exists():
            return CompletedJob.objects.filter(status="completed").count()
        advance("1h")
    pytest.fail("The job is in an endless loop.")


def dead():
    return list(CompletedJob.objects.filter(status="dead"))


class TestSameArguments:
    @all_kinds
    @pytest.mark.parametrize("options", [{}, {"delay": 5}, {"at": "2020-01-01T00:00:00.123457Z"}])
    def test_a_save_is_absorbed(self, unique, options):
        @unique
        def index(page=1, missing=object()):  # noqa: B008
            through_save(index.using(**options), 1)

        index.using(**options).enqueue()

        assert (drain(), dead()) == (1, [])

    @all_kinds
    def test_one_warning_names_the_option(self, unique, caplog):
        @unique
        def index():
            through_save(index)

        for _ in range(2):
            index.enqueue()
            drain()

        assert caplog.text.count("allow_rerun=True") == 1

    @pytest.mark.slow
    @sampled_kinds
    def test_allow_rerun_has_no_limit(self, unique):
        runs = count(1)

        @unique
        def step():
            if next(runs) < MANY:
                through_save(step.using(allow_rerun=True))

        step.enqueue()

        assert drain() == MANY

    def test_options_that_were_pickled_without_allow_rerun_load(self):
        options = noop.using(priority=3).options
        loaded = object.__new__(type(options))
        loaded.__setstate__(options.__getstate__()[:-1])

        assert loaded == options

    def test_allow_rerun_must_be_a_boolean(self):
        with pytest.raises(InvalidOption, match="'no'"):
            noop.using(allow_rerun="no")


class TestOtherArguments:
    @looping_kinds
    def test_a_chain_runs_to_its_end(self, unique):
        following = {"paid": "packed", "packed": "shipped", "shipped": "shipped"}

        @unique
        def step(state):
            through_save(step, following[state])

        step.enqueue("paid")

        assert (drain(), dead()) == (3, [])

    @pytest.mark.slow
    @looping_kinds
    def test_a_long_chain_is_dead_until_it_is_redriven(self, unique):
        seen = []

        @unique
        def step(number):
            seen.append(number)
            for _ in range(2):
                through_save(step, min(number + 1, MANY))

        step.enqueue(0)
        assert drain() == LIMIT
        (stopped,) = dead()
        assert stopped.error_class.endswith("TooManyReruns")
        assert "allow_rerun" in stopped.error_message
        assert stopped.claims == 1

        operations.redrive([stopped.pk])
        drain()

        assert seen == list(range(MANY + 1))

    @pytest.mark.parametrize("kind", ["debounce", "replace"])
    def test_an_edit_by_someone_else_restarts_the_count(self, unique):
        @unique
        def index(version):
            if version == 1:
                through_save(index.using(delay=5), 2)

        index.using(delay=0).enqueue(1)
        meta = ActiveJob.objects.get().meta or {}
        ActiveJob.objects.update(meta=meta | {"reruns": {"count": LIMIT - 1}})
        run_jobs(max_jobs=1)
        index.enqueue(3)

        assert (drain(), dead()) == (2, [])

    @pytest.mark.parametrize("kind", ["debounce", "replace"])
    def test_the_rerun_has_the_arguments_of_the_last_save(self, unique):
        @unique
        def sync(state):
            through_save(sync.using(delay=5), "busy")
            through_save(sync, state)

        sync.using(delay=0).enqueue("idle")
        run_jobs(max_jobs=1)

        assert ActiveJob.objects.get().payload == {"state": "idle"}

    @pytest.mark.slow
    def test_each_job_of_a_chunk_has_its_own_streak(self, declare):
        @declare(unique_by="pk", debounce=5, chunk=5)
        def index(jobs):
            for job in jobs:
                pk = job.arguments["pk"]
                through_save(index.using(delay=0), pk=pk, version=job.arguments["version"] + pk)

        for pk in (0, 1):
            index.using(delay=0).enqueue(pk=pk, version=0)

        assert drain() == 1 + LIMIT
        assert [job.payload for job in dead()] == [{"pk": 1, "version": LIMIT}]


class TestTimes:
    @pytest.mark.slow
    @looping_kinds
    @pytest.mark.parametrize("late_by", sample([1000, 6]))
    def test_a_row_keeps_its_schedule(self, unique, late_by):
        first = timezone.now() - timedelta(minutes=late_by)
        times = [first + timedelta(minutes=number) for number in range(MANY)]

        @unique
        def tick():
            if times:
                through_save(tick.using(at=times.pop(0)))

        tick.using(at=times.pop(0)).enqueue()

        assert (drain(), dead()) == (MANY, [])

    @looping_kinds
    def test_a_retry_does_not_end_an_overdue_schedule(self, unique):
        @unique
        def tick(context: JobContext):
            if context.attempt == 1:
                raise ConnectionError
            through_save(tick.using(at="2020-01-02T00:00Z"))

        tick.using(at="2020-01-01T00:00Z").enqueue()

        assert (drain(), dead()) == (2, [])

    @pytest.mark.slow
    @looping_kinds
    @pytest.mark.parametrize("offset", sample([timedelta(0), timedelta(hours=1)]))
    def test_a_time_that_follows_the_clock_ends(self, unique, offset):
        @unique
        def index():
            through_save(index.using(at=timezone.now() - offset))

        index.using(at=timezone.now() - offset).enqueue()

        # A run isn't counted if its period happens to equal the last, to the microsecond.
        assert LIMIT <= drain() <= MANY
        assert len(dead()) == 1

    @pytest.mark.slow
    @pytest.mark.parametrize("kind", ["replace"])
    def test_times_that_go_back_and_forth_end(self, unique):
        times = cycle(["2020-01-01T00:00Z", "2020-01-02T00:00Z", "2020-01-03T00:00Z"])

        @unique
        def index(version):
            through_save(index.using(at=next(times)), version + 1)

        index.using(at=next(times)).enqueue(0)
        drain()

        assert len(dead()) == 1


class TestCommitHooks:
    @pytest.mark.slow
    @sampled_kinds
    @pytest.mark.parametrize(("delay", "stride"), sample([(None, 1), (5, 0)]))
    def test_a_helper_enqueues_every_next_run(self, unique, delay, stride):
        runs = count(1)

        @unique
        def fetch(page):
            if next(runs) < MANY:
                after_commit(fetch.using(delay=delay), page + stride)

        fetch.enqueue(1)

        assert (drain(), dead()) == (MANY, [])

    @all_kinds
    def test_a_helper_that_repeats_its_caller_is_absorbed(self, unique):
        @unique
        def index():
            after_commit(index)

        index.enqueue()

        assert drain() == 1

    @looping_kinds
    def test_a_handler_can_defer_the_same_work_itself(self, unique):
        runs = count(1)

        @unique
        def sweep():
            if next(runs) < 3:
                transaction.on_commit(sweep.enqueue)

        sweep.enqueue()

        assert drain() == 3

    @looping_kinds
    def test_an_unrelated_hook_does_not_hide_a_save(self, unique):
        @unique
        def index():
            transaction.on_commit(lambda: None)
            through_save(index)

        index.enqueue()

        assert drain() == 1

    def test_a_library_finds_its_own_hook(self, declare):
        @declare(atomic=True)
        def edit():
            transaction.on_commit(dict, robust=True)
            return connection.run_on_commit[-1][1:] == (dict, True)

        job = edit.enqueue()
        run_jobs()

        assert job.result is True


class TestClaimedArguments:
    @all_kinds
    def test_an_object_can_advance_in_place(self, unique):
        @unique
        def fetch(position: Position):
            position.page = min(position.page + 1, 3)
            after_commit(fetch, position)

        fetch.enqueue(Position(1))

        assert drain() == 3

    def test_a_dict_can_advance_in_place(self, declare):
        @declare(unique_by=[])
        def fetch(position):
            position["page"] = min(position["page"] + 1, 3)
            fetch.enqueue(position)

        fetch.enqueue({"page": 1})

        assert drain() == 3

    def test_a_consumed_argument_is_no_new_work(self, declare):
        @declare(unique_by=[])
        def sync(fields):
            fields.clear()
            sync.enqueue(["name"])

        sync.enqueue(["name"])

        assert drain() == 1

    def test_a_return_to_the_default_is_new_work(self, declare):
        @declare(unique_by=[])
        def sync(state="done"):
            sync.enqueue()

        sync.enqueue("new")

        assert drain() == 2

    def test_they_are_decrypted_and_upcast(self, declare, settings):
        settings.PGJOBS = {"ENCRYPTION_KEYS": ["k" * 43 + "="]}

        def upcast(arguments, version):
            return arguments | {"cents": arguments["cents"] * 100}

        @declare(unique_by=[], debounce=5, encrypt=["iban"], payload_version=2, upcast=upcast)
        def pay(iban, cents):
            through_save(pay, iban, cents)

        pay.enqueue("DE02", 3)
        ActiveJob.objects.update(payload_version=1)

        assert (drain(), dead()) == (1, [])


class TestCancellation:
    @poller_kinds
    @pytest.mark.parametrize("is_forced", [False, True])
    @pytest.mark.parametrize("is_before", [False, True])
    def test_it_ends_a_poller(self, unique, is_forced, is_before):
        @unique
        def poll(context: JobContext):
            force_stop = partial(operations.force_stop, context.id)
            stop = force_stop if is_forced else get_job(context.id).cancel
            if is_before:
                Context().run(stop)
            for _ in range(2):
                poll.using(delay="1d").enqueue()
            if not is_before:
                Context().run(stop)

        poll.using(delay=0).enqueue()
        with pytest.raises(LeaseLost) if is_forced else nullcontext():
            run_jobs()

        assert not ActiveJob.objects.exists()

    @pytest.mark.parametrize("kind", ["debounce", "replace"])
    def test_a_handler_can_cancel_its_job_to_schedule_another(self, unique):
        @unique
        def remind():
            remind.find().cancel()
            remind.using(delay="1d").enqueue()

        remind.using(delay=0).enqueue()
        run_jobs()

        assert ActiveJob.objects.get().status == "scheduled"

    @pytest.mark.parametrize("kind", ["debounce", "replace"])
    def test_a_handler_can_schedule_another_job_and_then_cancel_its_own(self, unique):
        @unique
        def remind(context: JobContext):
            remind.using(delay="1d").enqueue()
            get_job(context.id).cancel()

        remind.using(delay=0).enqueue()
        run_jobs()

        assert ActiveJob.objects.get().status == "scheduled"

    @poller_kinds
    def test_it_reaches_a_next_run_that_the_request_could_not_see(self, unique):
        @unique
        def poll(context: JobContext):
            poll.using(delay="1d").enqueue()
            ActiveJob.objects.filter(pk=context.id).update(cancel_requested=True)

        poll.using(delay=0).enqueue()
        run_jobs()

        assert not ActiveJob.objects.exists()

    @pytest.mark.parametrize("kind", ["debounce", "replace"])
    def test_it_ends_the_schedule_of_a_row(self, unique):
        @unique
        def tick(context: JobContext):
            through_save(tick.using(at="2100-01-01T00:00Z"))
            Context().run(get_job(context.id).cancel)

        tick.using(delay=0).enqueue()
        run_jobs()

        assert not ActiveJob.objects.exists()

    @pytest.mark.parametrize("kind", ["debounce", "replace"])
    @pytest.mark.parametrize("callers", [("view", "handler"), ("handler", "view")])
    def test_it_spares_a_run_that_someone_else_has_asked_for(self, unique, callers):
        @unique
        def poll(context: JobContext, source):
            # A replace waits for a job that was just claimed.
            ActiveJob.objects.filter(pk=context.id).update(locked_at="2020-01-01T00:00Z")
            for caller in callers:
                enqueue = partial(poll.using(delay="1d").enqueue, caller)
                if caller == "view":
                    Context().run(enqueue)
                else:
                    enqueue()
            Context().run(get_job(context.id).cancel)

        poll.using(delay=0).enqueue("first")
        run_jobs()

        assert ActiveJob.objects.get().payload == {"source": callers[-1]}

    @poller_kinds
    def test_it_spares_other_keys(self, unique):
        @unique
        def poll(context: JobContext):
            Context().run(get_job(context.id).cancel)
            poll.using(delay="1d", unique_key="other").enqueue()

        poll.using(delay=0).enqueue()
        run_jobs()

        assert ActiveJob.objects.count() == 1
