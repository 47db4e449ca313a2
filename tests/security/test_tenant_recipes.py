"""The guides' recipes for tenants work under the database roles that they name."""

from __future__ import annotations

from uuid import UUID

import pytest
from django.contrib.auth.models import Group
from django.core.checks import run_checks
from django.core.mail import EmailMessage
from django.db import ProgrammingError

from django_pgjobs import Limit, get_job, tenant_number
from django_pgjobs.definitions.registry import registry
from django_pgjobs.exceptions import OperationError
from django_pgjobs.mail import EmailBackend, email_options
from django_pgjobs.models import ActiveJob, CronSchedule
from django_pgjobs.models.internal import LimitOverride
from django_pgjobs.operations import change_limit, put_schedule
from tests.app.jobs import noop
from tests.docs.blocks import DOCS, blocks_of
from tests.mail.sending import LOCMEM, QUEUE, use_backend
from tests.security.roles import create_role, cursor

__all__ = ["cursor"]

CRM = Limit("crm", per_minute=60, per_tenant=True)

_recipe = {}


def current():
    return _recipe["current"]()


@pytest.fixture
def tenant_transaction(cursor, settings):
    """Set up the web process as the guide does."""
    blocks = blocks_of(DOCS / "operate/row-level-security.md")
    (recipe,) = [block.code for block in blocks if "def tenant_transaction" in block.code]
    exec(recipe, _recipe)  # noqa: S102
    settings.PGJOBS = {"CURRENT_TENANT": f"{__name__}.current"}
    use_backend(settings, QUEUE)
    cursor.execute(f"SET LOCAL ROLE {create_role(cursor, 'producer')}")
    return _recipe["tenant_transaction"]


def send():
    EmailBackend(using="real").send_messages([EmailMessage(to=["ann@example.com"])])


def is_warned():
    found = run_checks(tags=["database"], databases=["default"], include_deployment_checks=True)
    return "pgjobs.W051" in {message.id for message in found}


@pytest.mark.parametrize("key", [7, UUID(int=7), "acme"])
def test_a_librarys_mail_gets_the_tenant_of_the_transaction(tenant_transaction, cursor, key):
    with tenant_transaction(key):
        send()
    assert not is_warned()

    cursor.execute("RESET ROLE")
    job = get_job(ActiveJob.objects.get().pk)
    assert job.tenant == (tenant_number(key) if isinstance(key, str) else key)


def test_mail_of_another_tenant_is_still_refused(tenant_transaction):
    with pytest.raises(ProgrammingError), tenant_transaction(7), email_options(tenant=8):
        send()


@pytest.mark.parametrize(
    ("role", "backend", "warns"),
    [("producer", QUEUE, True), ("producer", LOCMEM, False), ("worker", QUEUE, False)],
)
def test_a_check_warns_if_a_policy_would_refuse_mail(cursor, settings, role, backend, warns):
    use_backend(settings, backend)
    assert not is_warned()

    cursor.execute(f"SET LOCAL ROLE {create_role(cursor, role)}")

    assert is_warned() == warns


def test_an_override_names_the_role_that_it_needs(cursor):
    cursor.execute(f"SET LOCAL ROLE {create_role(cursor, 'producer')}")

    with pytest.raises(OperationError, match="--admin"):
        change_limit(CRM, tenant=7, per_period=600)


@pytest.fixture
def delete_merchant(monkeypatch):
    monkeypatch.setattr(registry, "_definitions", dict(registry._definitions))
    blocks = blocks_of(DOCS / "guide/tenants.md")
    (recipe,) = [block.code for block in blocks if "def offboard" in block.code]
    names = {"__name__": __name__, "Merchant": Group}
    exec(recipe, names)  # noqa: S102
    return names["delete_merchant"]


def test_a_worker_with_the_admin_role_can_subscribe_and_offboard(cursor, delete_merchant, declare):
    @declare(limits=[CRM])
    def sync(): ...

    merchant = Group.objects.create(name="leaving")
    worker, admin = create_role(cursor, "worker"), create_role(cursor, "admin")
    cursor.execute(
        f"GRANT ALL ON auth_group, auth_group_permissions, auth_user_groups TO {worker}"
    )
    cursor.execute(f"CREATE ROLE {worker}_operate IN ROLE {worker}, {admin}")
    cursor.execute(f"SET LOCAL ROLE {worker}_operate")

    put_schedule(noop, name="digest", tenant=merchant, cron="@daily")
    change_limit(CRM, tenant=merchant, per_period=600)
    waiting = noop.using(tenant=merchant, delay="1d").enqueue()
    delete_merchant(merchant.pk)

    assert waiting.status == "cancelled"
    assert not LimitOverride.objects.exists()
    assert not CronSchedule.objects.filter(tenant_id=merchant.pk).exists()
    assert not Group.objects.exists()
