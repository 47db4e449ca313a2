"""``pgjobs_roles`` with several roles of one kind, which share that kind's policy."""

from __future__ import annotations

from io import StringIO

import pytest
from django.core.management import CommandError, call_command

from django_pgjobs.models import ActiveJob
from tests.app.jobs import noop
from tests.security.roles import cursor

__all__ = ["cursor"]


@pytest.fixture
def roles(cursor):
    """Create two roles, and return their names."""
    names = [f"{cursor.db.settings_dict['NAME']}_{name}" for name in ("web", "api")]
    for name in names:
        cursor.execute(f"CREATE ROLE {name}")
    return names


@pytest.fixture
def set_up(cursor):
    """Return a function that applies the command's script, and returns its warnings."""

    def set_up(*arguments, **options):
        script = StringIO()
        warnings = StringIO()
        call_command("pgjobs_roles", *arguments, stdout=script, stderr=warnings, **options)
        cursor.execute(script.getvalue().strip().removeprefix("BEGIN;").removesuffix("COMMIT;"))
        return warnings.getvalue()

    return set_up


def tenants_seen_by(cursor, role):
    """Return the tenants of the jobs that a role sees in a transaction of tenant 7."""
    cursor.execute(f"SET LOCAL ROLE {role}; SET LOCAL app.tenant_id = 7")
    tenants = set(ActiveJob.objects.values_list("tenant_id", flat=True))
    cursor.execute("RESET ROLE")
    return tenants


@pytest.mark.parametrize(
    ("kind", "seen"), [("producer", {7}), ("reader", {7}), ("worker", {7, 8}), ("admin", {7, 8})]
)
def test_each_role_of_a_kind_gets_its_grants_and_its_policy(cursor, roles, set_up, kind, seen):
    noop.using(tenant=7).enqueue()
    noop.using(tenant=8).enqueue()

    warnings = set_up(f"--{kind}", ",".join(roles), "--row-security")

    assert [tenants_seen_by(cursor, role) for role in roles] == [seen, seen]
    assert not warnings


def test_a_second_producer_joins_the_first(cursor, roles, set_up):
    web, api = roles
    set_up("--producer", web, "--row-security")

    warnings = set_up("--producer", web, "--producer", api, "--row-security")

    for role in roles:
        cursor.execute(f"SET LOCAL ROLE {role}; SET LOCAL app.tenant_id = 7")
        noop.using(tenant=7).enqueue()
    assert ActiveJob.objects.count() == 2
    assert not warnings


def test_a_run_that_drops_a_role_from_a_policy_warns_and_succeeds(cursor, roles, set_up):
    web, api = roles
    noop.using(tenant=7).enqueue()
    set_up("--producer", web, "--row-security")

    warnings = set_up("--producer", api, "--row-security")

    assert f"--producer {api},{web}" in warnings
    assert [tenants_seen_by(cursor, role) for role in roles] == [set(), {7}]


def test_a_run_that_keeps_every_role_in_its_policy_does_not_warn(cursor, roles, set_up):
    web, api = roles
    noop.using(tenant=7).enqueue()
    noop.using(tenant=8).enqueue()
    set_up("--producer", web, "--row-security")

    assert not set_up("--producer", web, "--row-security")
    assert not set_up("--reader", api, "--row-security")
    assert not set_up("--producer", api)
    assert tenants_seen_by(cursor, web) == {7}


def test_an_empty_option_is_skipped_and_a_name_may_contain_a_space(cursor, roles, set_up):
    name = f"{roles[0]} site"
    cursor.execute(f'CREATE ROLE "{name}"')

    set_up("--producer", name, "--reader", "", admin="", worker=None)

    assert tenants_seen_by(cursor, f'"{name}"') == set()


@pytest.mark.parametrize(
    ("options", "problem"),
    [
        ({"worker": "shop,public"}, "every role"),
        ({"producer": "shop,api", "admin": "staff,api", "row_security": True}, "every tenant"),
    ],
)
def test_each_role_of_a_list_is_checked(db, options, problem):
    with pytest.raises(CommandError, match=problem):
        call_command("pgjobs_roles", **options)
