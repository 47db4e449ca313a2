"""Budgets of the pages, on a small site. ``make budgets`` holds a large one against the same."""

from __future__ import annotations

from tests.night import Night

from .costs import budget_of, cost_of


def test_no_page_has_more_statements_than_its_budget(connection, admin_client):
    night = Night()
    night.make_partitions(connection)
    night.fill(connection)

    for name, address in night.pages().items():
        statements = cost_of(admin_client, address).statements
        assert len(statements) <= budget_of(name).statements, name
        assert statements or name == "form quota"
