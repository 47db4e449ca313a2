"""A cancellation that meets the row lock of a claim or a heartbeat."""

from __future__ import annotations

import pytest
from django.db import connection as django_connection

from django_pgjobs import operations
from tests import factories


@pytest.mark.parametrize("make", [factories.pending_job, factories.running_job])
def test_it_outlasts_a_brief_lock(connection, make):
    job = make()
    connection.execute("BEGIN")
    connection.execute("SELECT FROM jobs_active FOR UPDATE")

    def unlock_after_first_try(execute, sql, *arguments):
        if "find_contended" in sql:
            connection.execute("COMMIT")
        return execute(sql, *arguments)

    with django_connection.execute_wrapper(unlock_after_first_try):
        done = operations.cancel(job.pk)

    assert done.cancelled + done.requested == [job.pk]
