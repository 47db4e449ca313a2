"""Each kind of enqueue has its effect if its process dies between the commit and the hooks."""

from __future__ import annotations

from contextlib import contextmanager
from datetime import timedelta
from threading import Event, Thread

import pytest
from asgiref.sync import async_to_sync
from django.core import mail
from django.db import connections, transaction

from django_pgjobs import JobContext, Limit, enqueue, enqueue_batch, enqueue_many, operations
from django_pgjobs.celery import send
from django_pgjobs.celery.running.definitions import register
from django_pgjobs.conf import get_settings
from django_pgjobs.definitions.registry import registry
from django_pgjobs.mail import EmailBackend
from django_pgjobs.maintenance.maintainer import Maintainer
from django_pgjobs.models import ActiveJob, CompletedJob
from django_pgjobs.outbox import publish
from django_pgjobs.outbox.targets import get_target
from django_pgjobs.testing import advance, run_jobs
from tests.app import tasks
from tests.celery.transport import tasks as celery_tasks
from tests.fixtures.workers import PATIENCE, wait_until
from tests.mail.sending import LOCMEM, QUEUE, use_backend
from tests.producer.payments import done, drain, pay
from tests.producer.races import start
from tests.store import calls
from tests.worker.in_process import wait_for_all, worker

__all__ = ["done", "pay", "worker"]

pytestmark = pytest.mark.usefixtures("tables")


@contextmanager
def losing_hooks():
    """Commit the block, and yield the list of its commit hooks, none of which ever runs."""
    lost = []
    connection = connections["default"]
    with pytest.MonkeyPatch.context() as patch:
        patch.setitem(vars(connection), "on_commit", lambda hook, robust=False: lost.append(hook))
        with transaction.atomic():
            yield lost


@pytest.fixture
def note(declare, done):
    """Return a function that declares a job which notes its number."""

    def handler(number: int):
        done.append(number)

    return lambda **options: declare(name="tests.note", **options)(handler)


@pytest.mark.parametrize(
    "call",
    [
        pytest.param(lambda job: job.enqueue(1), id="plain"),
        pytest.param(lambda job: async_to_sync(job.aenqueue)(1), id="async"),
        pytest.param(lambda job: enqueue(job.name, {"number": 1}), id="by name"),
        pytest.param(lambda job: enqueue_many([job.prepare(1)]), id="bulk"),
        pytest.param(lambda job: job.using(delay=3600).enqueue(1), id="delayed"),
        pytest.param(lambda job: job.using(tenant=7).enqueue(1), id="of a tenant"),
        pytest.param(lambda job: send(job.prepare(1)), id="not of the fast lane's queues"),
    ],
)
def test_a_job_runs(note, done, call):
    with losing_hooks():
        call(note())
    drain()

    assert done == [1]


@pytest.mark.parametrize(
    ("declared", "options", "expected"),
    [
        pytest.param({"unique_by": []}, {}, [1], id="unique"),
        pytest.param({}, {"unique_key": "a"}, [1], id="idempotency key"),
        pytest.param({"unique_by": [], "unique_for": 60}, {}, [1], id="throttled"),
        pytest.param({"unique_by": [], "debounce": 60}, {}, [2], id="debounced"),
        pytest.param({"unique_by": []}, {"replace": True}, [2], id="replaced"),
        pytest.param({}, {"group": "a"}, [1, 2], id="group"),
        pytest.param({"limits": [Limit("api", concurrency=1)]}, {}, [1, 2], id="limit"),
    ],
)
def test_the_rule_of_two_jobs_holds(note, done, declared, options, expected):
    job = note(**declared).using(**options)

    for number in (1, 2):
        with losing_hooks():
            job.enqueue(number)
    drain()

    assert done == expected


def test_a_schedule_fires(note, done):
    with losing_hooks():
        operations.put_schedule(note(), name="daily", cron="0 6 * * *", arguments={"number": 1})
    advance("1 day", schedules=["daily"])
    run_jobs()

    assert done == [1]


def test_a_django_task_runs():
    with losing_hooks():
        tasks.echo.enqueue(1)

    assert [run.result for run in run_jobs()] == [[[1], {}]]


def test_a_celery_chain_runs(declare, settings):
    settings.PGJOBS = {"CELERY_APP": f"{celery_tasks.__name__}.app"}
    register(celery_tasks.app, registry, list(celery_tasks.app.tasks))

    with losing_hooks():
        result = (celery_tasks.add.s(1, 2) | celery_tasks.add.s(4)).delay()
    run_jobs()

    assert result.get(timeout=PATIENCE) == 7


def test_mail_is_sent(settings):
    use_backend(settings, QUEUE)
    settings.PGJOBS = {"EMAIL_BACKEND": LOCMEM}

    with losing_hooks():
        message = mail.EmailMessage("Receipt", to=["ann@example.com"])
        EmailBackend(using="real").send_messages([message])
    run_jobs()

    assert [message.subject for message in mail.outbox] == ["Receipt"]


def test_an_event_is_sent(settings):
    settings.PGJOBS = {"OUTBOX": {"shelf": {"BACKEND": "tests.outbox.targets.Shelf"}}}

    with losing_hooks():
        publish("orders.placed", 1, to="shelf")
    run_jobs()

    assert [event.data for event in get_target("shelf").calls[0]] == [1]


@pytest.fixture
def site(worker):
    """Return a context manager that runs a worker and maintenance, whose hooks aren't lost."""

    @contextmanager
    def run():
        maintainer = Maintainer.from_settings(get_settings(), registry)
        thread = Thread(target=maintainer.run)
        thread.start()
        try:
            with worker():
                yield
        finally:
            maintainer.stop()
            thread.join(PATIENCE)

    return run


@pytest.mark.slow
class TestInPlaceOfAHook:
    """These enqueues have hooks. ``run_jobs()`` would hide a loss, because it checks all gates."""

    def test_jobs_that_wait_for_others_run(self, site, note, pay, done):
        job = note()
        with site():
            parent = job.enqueue(1)
            wait_for_all()
            with losing_hooks() as lost:
                child = job.using(after=parent).enqueue(2)
                failing = pay.using(after_ended=child, max_attempts=1).enqueue(7, -1)
                fallback = job.using(after_failed=failing).prepare(3)
                enqueue_batch([fallback], on_success=job.prepare(4))
            wait_for_all()

        assert lost
        assert [one for one in done if one != "hook"] == [1, 2, 3, 4]
        assert done.count("hook") == 1

    def test_a_message_resumes_its_job(self, site, declare, done):
        @declare
        def approve(context: JobContext):
            done.append(context.receive("approval").value)

        job = approve.enqueue()
        run_jobs()
        with losing_hooks() as lost:
            job.send("approval", "yes")
        with site():
            wait_for_all()

        assert lost
        assert done == ["yes"]

    def test_a_replaced_attempt_is_not_retried(self, site, declare, done):
        is_replaced = Event()

        @declare(unique_by=[], backoff=timedelta(0))
        def transfer(amount: int):
            done.append(amount)
            if amount == 3000:
                is_replaced.wait(PATIENCE)
                raise ConnectionError

        with site():
            old = transfer.enqueue(3000)
            wait_until(lambda: done, "the first job runs")
            with losing_hooks() as lost:
                transfer.using(replace=True).enqueue(3100)
            is_replaced.set()
            wait_for_all()

        assert lost
        assert done == [3000, 3100]
        assert CompletedJob.objects.get(pk=old.id).status == "cancelled"


@pytest.mark.parametrize("is_running", [True, False])
@pytest.mark.parametrize("language", ["Python", "SQL"])
def test_a_duplicate_of_a_replacement_does_not_run(connection, note, done, language, is_running):
    job = note().using(unique_key="a")
    job.enqueue(1)
    running = start(connection)
    with losing_hooks():
        job.using(replace=True).enqueue(2)
    if not is_running:
        calls.complete(connection, running)

    if language == "Python":
        job.enqueue(3)
    else:
        statement = "SELECT pgjobs_enqueue('tests.note', %s::jsonb, idempotency_key => 'a')"
        connection.execute(statement, ['{"number": 3}'])
    drain()

    assert done == [2]


def test_only_the_fast_lane_loses_its_job(note, settings):
    settings.PGJOBS = {"CELERY_APP": f"{celery_tasks.__name__}.app", "CELERY_QUEUES": ["fast"]}

    with losing_hooks() as lost:
        send(note(queue="fast").prepare(1))

    assert (len(lost), ActiveJob.objects.count()) == (1, 0)
