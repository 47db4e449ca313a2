"""The test helpers keep working after a migration test has rebuilt the tables."""

from __future__ import annotations

import pytest
from django.db import connection
from django.db.migrations.executor import MigrationExecutor

from django_pgjobs.testing import run_jobs


@pytest.mark.slow
def test_jobs_run_before_and_after_the_migrations_are_reapplied(db, declare):
    @declare
    def answer() -> int:
        return 42

    answer.enqueue()
    assert [run.result for run in run_jobs()] == [42]

    # The executor sends no post_migrate. The test's rollback restores the tables.
    connection.check_constraints()
    MigrationExecutor(connection).migrate([("django_pgjobs", None)])
    executor = MigrationExecutor(connection)
    executor.migrate(executor.loader.graph.leaf_nodes("django_pgjobs"))

    answer.enqueue()
    assert [run.result for run in run_jobs()] == [42]
