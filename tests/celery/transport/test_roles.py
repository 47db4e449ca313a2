"""Tasks under the roles of pgjobs_roles, with row-level security."""

from __future__ import annotations

import pytest
from django.db import DataError, ProgrammingError, connection, transaction
from django.db.backends.signals import connection_created

from django_pgjobs.exceptions import OperationError
from django_pgjobs.models import ActiveJob, CompletedJob
from django_pgjobs.testing import run_jobs
from tests import factories
from tests.celery.transport.roles import acting_as, execute
from tests.security.roles import create_role

from . import tasks


@pytest.mark.django_db
@pytest.mark.parametrize("role", ["producer", "worker", "admin"])
def test_each_role_can_revoke(app, role):
    stamped = tasks.add.s(3, 4)
    stamped.stamp(order=1)

    with acting_as(role):
        result = tasks.add.delay(1, 2)
        stamped.delay()
        result.revoke(terminate=True)
        app.control.revoke_by_stamped_headers({"order": 1})
        assert result.state == "REVOKED"

    assert ActiveJob.objects.filter(job_name="shop.add").count() == (0 if role == "admin" else 2)
    run_jobs()
    assert tasks.events == []
    assert CompletedJob.objects.filter(job_name="shop.add", status="cancelled").count() == 2


@pytest.mark.django_db
def test_a_producer_cannot_terminate_a_running_task(app):
    job = factories.running_job(tenant_id=0, meta={"celery": "order-1"})

    with acting_as("producer"), pytest.raises(OperationError, match=str(job.id)):
        app.control.revoke("order-1", terminate=True)


@pytest.mark.django_db
def test_the_admin_role_can_inspect_and_purge(app):
    factories.JobWorkerFactory()
    result = tasks.add.delay(1, 2)

    with acting_as("admin"):
        inspect = app.control.inspect()
        for question in ("ping", "active", "scheduled", "revoked", "stats", "active_queues"):
            assert getattr(inspect, question)()
        assert inspect.query_task(result.id)
        assert app.control.purge() == 1


def tenant_seven():
    return 7


class TestImmediateTasks:
    @pytest.fixture(autouse=True)
    def _producer(self, app, tables, settings):
        """Make the producer the role of each new connection, such as that of an immediate task."""
        settings.PGJOBS = {**settings.PGJOBS, "CURRENT_TENANT": f"{__name__}.tenant_seven"}
        with transaction.atomic(), connection.cursor() as cursor:
            name = create_role(cursor, "producer")

        def set_role(connection, **kwargs):
            connection.connection.execute(f"SET ROLE {name}")

        connection_created.connect(set_role)
        yield
        connection_created.disconnect(set_role)
        with connection.cursor() as cursor:
            cursor.execute(
                "SELECT relname FROM pg_class WHERE relrowsecurity "
                "AND relnamespace = 'public'::regnamespace"
            )
            for (table,) in cursor.fetchall():
                cursor.execute(f"ALTER TABLE {table} DISABLE ROW LEVEL SECURITY")
        execute(f"DROP OWNED BY {name}; DROP ROLE {name}")

    def test_it_gets_the_tenant_setting_of_its_caller(self):
        with transaction.atomic():
            execute("SET LOCAL app.tenant_id = 7")
            transaction.set_rollback(True)
            tasks.report.delay()

        assert ActiveJob.objects.get().tenant_id == 7

    @pytest.mark.parametrize("tenant", ["8", "''"])
    def test_the_policy_still_applies(self, tenant):
        with transaction.atomic():
            execute(f"SET LOCAL app.tenant_id = {tenant}")
            with pytest.raises(ProgrammingError, match="row-level security"):
                tasks.report.delay()

    def test_it_can_report_a_database_error(self):
        with transaction.atomic():
            execute("SET LOCAL app.tenant_id = 7")
            with pytest.raises(DataError):
                execute("SELECT 1 / 0")
            tasks.report.delay()
            transaction.set_rollback(True)

        assert ActiveJob.objects.get().tenant_id == 7
