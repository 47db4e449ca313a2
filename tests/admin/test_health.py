"""The database health page."""

from __future__ import annotations

import pytest

from django_pgjobs.maintenance.inspector import Inspector
from tests.admin.conftest import VIEW_ALL, url

pytestmark = pytest.mark.django_db


def test_a_forgotten_transaction_is_found_with_the_sql_that_ends_it(
    connection, connect, client_of
):
    forgotten = connect()
    forgotten.autocommit = False
    forgotten.execute("SELECT pg_current_xact_id(), 'secret'")
    Inspector().run_once(connection, batch_size=1)
    connection.execute(
        "UPDATE database_state SET facts = jsonb_set(facts, '{open,0,since}', "
        "to_jsonb(now() - interval '3 h'))"
    )

    response = client_of(*VIEW_ALL, "view_payload").get(url("databasestate"))

    text = response.content.decode()
    assert any("vacuum" in one.text and "3 h" in one.text for one in response.context["findings"])
    assert f"SELECT pg_terminate_backend({forgotten.info.backend_pid});" in text
    assert "secret" in text
    assert "secret" not in client_of(*VIEW_ALL).get(url("databasestate")).content.decode()


def test_the_page_says_how_to_start_the_maintenance_process(viewer):
    assert "pgjobs_worker" in viewer.get(url("databasestate")).content.decode()


def test_the_page_needs_a_permission(client_of):
    assert client_of("view_activejob").get(url("databasestate")).status_code == 403
