"""A handler sees the data that was committed with its job."""

from __future__ import annotations

import pytest
from celery import Celery
from django.contrib.auth.models import Group
from django.db import connections, router

from django_pgjobs import ChunkedJob
from django_pgjobs.testing import run_jobs
from tests.routers import OURS, ReadsFromReplica

pytestmark = [pytest.mark.quick, pytest.mark.django_db(transaction=True)]


@pytest.fixture(autouse=True)
def replica(connection, settings, monkeypatch, django_db_blocker):
    """Add a replica that lags so far behind that it has no groups."""
    connection.execute("CREATE SCHEMA lagging CREATE TABLE auth_group (LIKE public.auth_group)")
    options = {"options": "-c search_path=lagging"}
    lagging = {**connections["default"].settings_dict, "OPTIONS": options}
    lagging["TEST"] = {"MIRROR": "default"}
    monkeypatch.setitem(connections.settings, "replica", lagging)
    settings.DATABASE_ROUTERS = [OURS, ReadsFromReplica()]
    Group.objects.create(name="new")
    # Django blocks aliases that a test has not requested, and none can request this one.
    with django_db_blocker.unblock():
        yield
    connections["replica"].close()
    del connections["replica"]
    connection.execute("DROP SCHEMA lagging CASCADE")


def count():
    return Group.objects.count()


async def acount():
    return await Group.objects.acount()


def results():
    return [run.result for run in run_jobs()]


@pytest.fixture(params=[[], [OURS]], ids=["without our router", "with it"])
def any_routers(request, settings):
    settings.DATABASE_ROUTERS = [*request.param, ReadsFromReplica()]


@pytest.mark.usefixtures("any_routers")
@pytest.mark.parametrize(
    ("handler", "options"), [(count, {}), (count, {"atomic": True}), (acount, {})]
)
def test_only_a_handler_reads_from_the_primary(declare, handler, options):
    declare(**options)(handler).enqueue()

    assert results() == [1]
    assert count() == 0


@pytest.mark.usefixtures("any_routers")
def test_a_chunk_reads_from_the_primary(declare):
    seen = []

    @declare(chunk=10)
    def index(jobs: list[ChunkedJob]) -> None:
        seen.append(count())

    index.enqueue()
    run_jobs()

    assert seen == [1]


@pytest.mark.usefixtures("any_routers")
def test_a_failure_hook_reads_from_the_primary(declare):
    @declare(max_attempts=1, on_failure=declare(count))
    def fail():
        raise ValueError

    fail.enqueue()

    assert run_jobs(raise_errors=False)[-1].result == 1


@pytest.mark.usefixtures("any_routers")
def test_a_celery_task_reads_from_the_primary(settings):
    settings.PGJOBS = {"CELERY_APP": f"{__name__}.app"}
    result = count_in_celery.delay()

    run_jobs()

    assert result.get() == 1


app = Celery("replicas", set_as_current=False, fixups=[])
app.conf.update(
    broker_transport="django_pgjobs.celery:Transport",
    result_backend="django_pgjobs.celery:ResultBackend",
)
count_in_celery = app.task(name="replicas.count", shared=False)(count)


@pytest.mark.usefixtures("any_routers")
def test_a_handler_can_ask_for_the_replica(declare):
    @declare
    def report():
        return Group.objects.using("replica").count()

    report.enqueue()

    assert results() == [0]


class WritesElsewhere(ReadsFromReplica):
    def db_for_write(self, model, **hints):
        return "other"


class RefusesWrites(ReadsFromReplica):
    def db_for_write(self, model, **hints):
        raise PermissionError


class HasNoTable(ReadsFromReplica):
    def allow_migrate(self, db, app_label, **hints):
        return app_label != "auth"


@pytest.mark.parametrize(
    ("own", "is_managed", "alias"),
    [
        (WritesElsewhere, True, "other"),
        (WritesElsewhere, False, "other"),
        (RefusesWrites, True, "replica"),
        (HasNoTable, True, "replica"),
        (ReadsFromReplica, False, "replica"),
    ],
)
def test_a_model_is_read_where_it_is_written_if_anywhere(
    declare, settings, own, is_managed, alias
):
    @declare
    def route():
        return router.db_for_read(Group)

    route.enqueue()
    settings.DATABASE_ROUTERS = [OURS, own()]
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(Group._meta, "managed", is_managed)

        assert results() == [alias]


@pytest.mark.parametrize(
    ("own", "is_managed", "table", "alias"),
    [
        (ReadsFromReplica, False, "auth_group", "default"),
        (ReadsFromReplica, False, "sales", "replica"),
        (RefusesWrites, True, "auth_group", "replica"),
        (WritesElsewhere, True, "auth_group", "replica"),
    ],
)
def test_without_our_router_a_model_leaves_a_replica_only_for_its_primary(
    declare, settings, *, own, is_managed, table, alias
):
    @declare
    def route():
        return router.db_for_read(Group)

    route.enqueue()
    settings.DATABASE_ROUTERS = [own()]
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(Group._meta, "managed", is_managed)
        patch.setattr(Group._meta, "db_table", table)

        assert results() == [alias]


class ReadsGroupsElsewhere:
    def db_for_read(self, model, **hints):
        return "elsewhere" if model is Group else None


class KeepsGroupsElsewhere(ReadsGroupsElsewhere):
    def allow_migrate(self, db, app_label, model_name=None, **hints):
        return model_name != "group"


class WritesToDefault(ReadsFromReplica):
    def db_for_write(self, model, **hints):
        return "default"


@pytest.mark.parametrize(
    ("own", "is_managed", "table", "alias"),
    [
        (ReadsGroupsElsewhere, False, "sales", "elsewhere"),
        (ReadsGroupsElsewhere, False, '"warehouse"."auth_group"', "elsewhere"),
        (KeepsGroupsElsewhere, True, "sales", "elsewhere"),
        (ReadsGroupsElsewhere, True, "auth_group", "default"),
        (ReadsGroupsElsewhere, False, "auth_group", "default"),
        (ReadsGroupsElsewhere, False, '"lagging"."auth_group"', "default"),
        (KeepsGroupsElsewhere, True, "auth_group", "default"),
    ],
)
@pytest.mark.parametrize("options", [{}, {"NAME": "another"}])
def test_a_model_stays_in_a_warehouse_but_not_in_a_replica(
    declare, settings, *, own, is_managed, table, options, alias
):
    @declare(atomic=True)
    def route():
        return router.db_for_read(Group)

    route.enqueue()
    settings.DATABASE_ROUTERS = [OURS, own(), WritesToDefault()]
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(Group._meta, "managed", is_managed)
        patch.setattr(Group._meta, "db_table", table)
        patch.setitem(connections.settings, "elsewhere", connections.settings["default"] | options)

        assert results() == [alias]
