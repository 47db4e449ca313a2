"""Monitoring works again after a database restart, in a process that serves no requests."""

from __future__ import annotations

import pytest
from django.contrib.auth.models import Group
from django.db import Error, connections, transaction

from django_pgjobs import monitoring
from django_pgjobs.operations.tenant_names import read_tenant_names


@pytest.fixture
def restart(connection):
    """Return a function that ends the session of Django's connection, as a restart does."""

    def restart():
        pid = connections["default"].connection.info.backend_pid
        connection.execute("SELECT pg_terminate_backend(%s, 10000)", [pid])

    return restart


def health():
    # Which problems a server has, such as locks, also depends on other tests.
    return sorted(monitoring.health())


@pytest.mark.parametrize(
    "read",
    [
        pytest.param(health, marks=pytest.mark.quick),
        pytest.param(lambda: monitoring.diagnose(10**15).status, id="diagnose"),
        monitoring.error_groups,
        monitoring.read_wanted_slots,
    ],
)
def test_the_first_call_after_a_restart_gives_the_same_answer(restart, read):
    before = read()

    restart()

    assert read() == before


def test_a_working_connection_is_kept(tables):
    before = connections["default"].connection

    monitoring.health()

    assert connections["default"].connection is before


def test_a_transaction_that_was_lost_still_fails(restart):
    transaction.set_autocommit(False)
    try:
        Group.objects.create(name="lost")
        restart()

        assert "cannot be reached" in monitoring.health()["problems"][0]

        with pytest.raises(Error):
            transaction.commit()
    finally:
        connections["default"].close()


def test_tenant_names_come_back(restart, settings):
    settings.PGJOBS = {"TENANT_NAMES": "auth.Group"}
    tenant = Group.objects.create(name="Acme").pk
    restart()
    assert read_tenant_names([tenant]) == {}

    assert read_tenant_names([tenant]) == {tenant: "Acme"}
