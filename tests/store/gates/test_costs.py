"""What gates add to the cost of statements."""

from __future__ import annotations

import re

import pytest

from tests.sql.statements import BY_NAME


class TestCosts:
    """Guards against implementations that would be correct but slow."""

    def test_the_only_trigger_on_jobs_is_for_a_finished_member_of_a_batch(self, connection):
        """Each enqueue would pay for one on jobs_active, even if its condition were never true."""
        query = """
            SELECT tgrelid::regclass::text, tgname, tgqual IS NOT NULL FROM pg_trigger
            WHERE tgrelid::regclass::text LIKE 'jobs%' AND tgparentid = 0
        """

        triggers = connection.execute(query).fetchall()

        assert triggers == [("jobs_completed", "jobs_completed_member_ended", True)]

    def test_a_completion_learns_from_its_own_row_whether_others_wait(self):
        """A join with the deleted rows doubles its cost."""
        code = BY_NAME["finish/complete_jobs"].code
        _, _, result = code.rpartition("RETURNING")

        assert "batch_id" in result
        assert "JOIN" not in result
        assert not re.search("job_(dependencies|places|seats)", code)

    @pytest.mark.parametrize("name", ["gates/take_permits", "gates/unblock_limits"])
    def test_the_start_of_a_period_is_found_in_the_index(self, connection, name):
        """With clock_timestamp() in the condition, all older uses would be read."""
        text, parameters = BY_NAME[name].numbered
        connection.execute("SET plan_cache_mode = force_generic_plan; SET enable_seqscan = off")
        connection.execute(f"PREPARE asked AS {text}")

        plan = connection.execute(f"EXPLAIN EXECUTE asked({','.join(['NULL'] * len(parameters))})")

        assert any(re.search("Index Cond: .*used_at >", line) for (line,) in plan)
