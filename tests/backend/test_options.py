"""Options for single tasks: unique keys, limits, and their checks."""

from __future__ import annotations

import pytest
from django.db import connection, transaction

from django_pgjobs import Limit, get_job
from django_pgjobs.adapters.compat import InvalidTask, task_backends, task_enqueued
from django_pgjobs.backend import PgJobsBackend, PgJobsTask
from django_pgjobs.definitions.declarations import list_declarations
from django_pgjobs.definitions.privacy.encryption import new_key
from django_pgjobs.exceptions import PayloadTooLarge
from django_pgjobs.management.role_script import role_script
from django_pgjobs.models import ActiveJob, CompletedJob
from django_pgjobs.operations import put_schedule
from django_pgjobs.parsing import parse_id
from django_pgjobs.store.enqueue import store_declarations
from django_pgjobs.testing import advance, run_jobs
from tests.app import tasks
from tests.backend.options import set_options
from tests.backend.shop_tasks import export, nudge, poll
from tests.fixtures.workers import wait_until
from tests.management.calls import run
from tests.producer.attempts import running

pytestmark = pytest.mark.django_db


@pytest.fixture
def announced():
    """Return the ids that ``task_enqueued`` is sent for."""
    ids = []

    def receive(task_result, **kwargs):
        ids.append(task_result.id)

    task_enqueued.connect(receive)
    yield ids
    task_enqueued.disconnect(receive)


@pytest.fixture(params=["plain", "encrypted"])
def storing(request, settings):
    if request.param == "encrypted":
        settings.PGJOBS = {**settings.PGJOBS, "ENCRYPT": True, "ENCRYPTION_KEYS": [new_key()]}


@pytest.mark.quick
def test_a_duplicate_returns_the_existing_result_and_sends_no_signal(settings, storing, announced):
    set_options(settings, {export: {"unique_by": ["user_id", "kind"]}})

    first = export.enqueue(7, rows=[1])
    duplicates = [export.enqueue(7, "csv"), export.enqueue(kind="csv", user_id="7")]
    others = [export.enqueue(8), export.enqueue(7, "pdf")]

    assert duplicates == [first, first]
    assert announced == [first.id, *(one.id for one in others)]
    run_jobs()
    assert CompletedJob.objects.count() == 3
    assert export.enqueue(7).id not in announced[:3]


def test_a_restarted_task_gets_the_result_of_the_cancelled_one(settings):
    set_options(settings, {export: {"unique_by": "user_id"}})
    old = export.enqueue(7)
    with running():
        get_job(parse_id(old)).cancel()
        new = export.enqueue(7)
    run_jobs()

    old.refresh()
    new.refresh()
    assert new.id != old.id
    assert (new.status, new.return_value) == ("SUCCESSFUL", old.return_value)


def test_other_tasks_get_none_of_a_tasks_options(settings):
    set_options(settings, {export: {"unique_by": "user_id", "max_attempts": 2}}, max_attempts=3)

    results = [nudge.enqueue(1, 2), nudge.enqueue(1, 2), export.enqueue(1)]

    attempts = ActiveJob.objects.order_by("pk").values_list("pk", "max_attempts")
    assert list(attempts) == list(zip((parse_id(one) for one in results), [3, 3, 2], strict=True))


def test_the_settings_override_the_decorator(settings, monkeypatch):
    set_options(settings, {export: {"max_attempts": 2, "concurrency": None}})
    options = {"max_attempts": 9, "concurrency": 1, "unique_by": "user_id"}
    fields = {"priority": 0, "backend": "default", "queue_name": "default", "run_after": None}
    task = PgJobsTask(func=export.func, **fields, **options)

    assert task.enqueue(1).id == task.enqueue(1).id
    assert ActiveJob.objects.get().max_attempts == 2
    assert task.get_backend().define(task).limits == ()


def test_a_rolled_back_enqueue_leaves_no_key(settings):
    set_options(settings, {export: {"unique_by": "user_id"}})
    with transaction.atomic():
        first = export.enqueue(7)
        transaction.set_rollback(True)

    assert export.enqueue(7).id != first.id


def test_a_role_that_cannot_read_arguments_enqueues_a_duplicate(settings):
    set_options(settings, {export: {"unique_by": "user_id"}})
    with connection.cursor() as cursor:
        cursor.execute("CREATE ROLE task_producer")
        script = role_script(connection, {"producer": "task_producer"}, has_row_security=False)
        cursor.execute(script.removeprefix("BEGIN;").removesuffix("COMMIT;"))
        cursor.execute("SET LOCAL ROLE task_producer")
        first, duplicate = export.enqueue(7), export.enqueue(7)
        cursor.execute("RESET ROLE")

    assert (duplicate.id, duplicate.enqueued_at) == (first.id, first.enqueued_at)
    assert (first.args, duplicate.args) == ([7], [])


def test_a_unique_task_enqueues_its_next_run(settings):
    set_options(settings, {poll: {"unique_by": "feed_id"}})
    first = poll.enqueue(7)

    run_jobs()

    first.refresh()
    assert first.return_value == poll.enqueue(7).id
    assert parse_id(first.return_value) == ActiveJob.objects.get().pk


def test_sql_gives_a_task_no_key(settings):
    set_options(settings, {export: {"unique_by": "user_id"}})
    store_declarations(connection, list_declarations([export.get_backend().define(export)]))

    with connection.cursor() as cursor:
        for payload in ('{"args": [7]}', '{"args": [8]}'):
            cursor.execute("SELECT pgjobs_enqueue(%s, %s::jsonb)", [export.module_path, payload])

    assert [attempt.result for attempt in run_jobs()] == [[7, "csv"], [8, "csv"]]


@pytest.mark.parametrize("arguments", [{"user_id": 7}, {"args": (7,)}])
def test_a_scheduled_run_has_the_key_of_an_enqueue(settings, storing, arguments):
    set_options(settings, {export: {"unique_by": "user_id"}})
    export.get_backend().validate_task(export)
    put_schedule(export.module_path, name="nightly", cron="0 3 * * *", arguments=arguments)
    advance("1 day", schedules=["nightly"])
    scheduled = ActiveJob.objects.get()

    assert parse_id(export.enqueue(7)) == scheduled.pk
    assert export.enqueue(8).id != str(scheduled.pk)


def test_an_argument_in_a_key_is_encrypted_and_reported(settings):
    settings.PGJOBS = {"ENCRYPT": True, "ENCRYPTION_KEYS": [new_key()]}
    set_options(settings, {tasks.echo: {"unique_by": "kwargs"}, export: {"unique_by": "user_id"}})
    tasks.echo.enqueue(email="ann@example.com")
    export.enqueue(7)

    assert "ann@" not in str(list(ActiveJob.objects.values("payload")))
    assert "user_id" in run("pgjobs_encrypt", "--dry-run", "--json")


def test_the_arguments_of_a_limit_are_never_moved_to_a_file(settings, tmp_path):
    storage = {"BACKEND": "django.core.files.storage.FileSystemStorage"}
    settings.STORAGES = {**settings.STORAGES, "big": storage | {"OPTIONS": {"location": tmp_path}}}
    settings.PGJOBS = {"PAYLOAD_STORAGE": "big"}
    set_options(
        settings,
        {
            export: {"limits": Limit("exports", concurrency=1, by="user_id")},
            nudge: {"concurrency": 1, "unique_by": "order_id"},
        },
    )

    with pytest.raises(PayloadTooLarge):
        export.enqueue(7, "x" * 200_000)
    assert nudge.enqueue(1, 2, "x" * 200_000).id == nudge.enqueue(1, 2).id


@pytest.mark.django_db(transaction=True)
def test_a_worker_limits_each_value_of_an_argument(worker, settings, storing):
    limit = Limit("exports", per_day=1, by=["user_id", "kind"])
    set_options(settings, {export: {"limits": [limit]}})

    export.enqueue(7)
    export.enqueue(8)
    wait_until(lambda: CompletedJob.objects.count() == 2, "the first of each user runs")
    held = export.enqueue(kind="csv", user_id=7)
    export.enqueue(7, "pdf")

    wait_until(lambda: CompletedJob.objects.count() == 3, "another kind runs")
    wait_until(
        lambda: ActiveJob.objects.filter(pk=parse_id(held), status="blocked").exists(), "it waits"
    )
    assert ActiveJob.objects.get().held_by == 'limit exports/7,"csv"'


@pytest.mark.django_db(transaction=True)
def test_concurrency_applies_to_a_task_of_the_backport(worker, settings):
    set_options(settings, {tasks.echo_of_backport: {"concurrency": 0}})

    held = tasks.echo_of_backport.enqueue()
    tasks.echo.enqueue()

    wait_until(CompletedJob.objects.exists, "the other task runs")
    wait_until(
        lambda: ActiveJob.objects.filter(pk=parse_id(held), status="blocked").exists(), "it waits"
    )


def test_a_key_that_names_no_parameter_is_refused(settings):
    set_options(settings, {export: {"unique_by": "user"}})

    with pytest.raises(InvalidTask, match="no parameter 'user'"):
        export.enqueue(7)


@pytest.mark.parametrize(
    ("options", "named"),
    [
        ({"unique_by": "user_id"}, "single tasks"),
        ({"tasks": ["shop.tasks.export"]}, "must be a dict"),
        ({"tasks": {"shop.tasks.export": 2}}, "dict of options"),
        ({"tasks": {"shop.tasks.export": {"debounce": 5}}}, "'debounce' for shop.tasks.export"),
        ({"tasks": {"shop.tasks.export": {"concurrency": "two"}}}, "'two'"),
        ({"tasks": {"shop.tasks.export": {"limits": ["crm"]}}}, "Limit objects"),
    ],
)
def test_invalid_options_are_an_error(options, named):
    (problem,) = PgJobsBackend("default", {"OPTIONS": options}).check()

    assert problem.id == "pgjobs.E005"
    assert named in problem.msg


def test_a_path_that_names_no_task_gets_a_warning(settings, monkeypatch):
    monkeypatch.setattr(tasks, "export", export, raising=False)
    paths = ["tests.app.tasks.ecoh", "echo", "tests.app.tasks.plain", "tests.app.tasks.export"]
    set_options(settings, {path: {"concurrency": 1} for path in [*paths, tasks.echo, export]})

    warnings = task_backends["default"].check()

    assert [one.id for one in warnings] == ["pgjobs.E060"] * len(paths)
    assert all(repr(path) in one.msg for path, one in zip(paths, warnings, strict=True))
    assert export.module_path in warnings[-1].hint


@pytest.mark.parametrize(
    ("key", "warnings"), [("tasks", 1), ("TASKS", 1), ("max_attempts", 1), ("COMMENT", 0)]
)
def test_an_option_beside_options_gets_a_warning(settings, key, warnings):
    settings.TASKS = {**settings.TASKS, "default": {**settings.TASKS["default"], key: {}}}

    found = task_backends["default"].check()

    assert [warning.id for warning in found] == ["pgjobs.E060"] * warnings
    assert all(repr(key) in warning.msg and "OPTIONS" in warning.hint for warning in found)
