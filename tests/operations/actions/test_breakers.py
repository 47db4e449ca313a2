"""Opening, probing and closing a circuit breaker manually."""

from __future__ import annotations

import pytest
from django.utils.translation import gettext_lazy

from django_pgjobs import operations
from django_pgjobs.exceptions import OperationError
from django_pgjobs.models import AuditEntry, Breaker
from django_pgjobs.testing import run_jobs
from tests import factories

pytestmark = pytest.mark.django_db


def test_a_closed_breaker_cannot_be_probed():
    factories.BreakerFactory()

    with pytest.raises(OperationError, match="'bank'"):
        operations.probe_breaker("bank")


def test_a_breaker_can_be_closed_during_its_probe():
    factories.BreakerFactory(state="open", retry_at=factories.server_now())
    breakers = Breaker.objects.filter(name="bank").values_list("state", "changed_by")

    operations.probe_breaker("bank")
    assert breakers.get() == ("half_open", "the system")
    operations.close_breaker("bank")

    assert breakers.get() == ("closed", "the system")
    assert AuditEntry.objects.latest("pk").act == "close breaker"


def test_a_breaker_that_has_tripped_can_be_kept_open():
    factories.BreakerFactory(state="open", retry_at=factories.server_now())

    operations.open_breaker("bank", reason="Outage")

    breaker = Breaker.objects.get(name="bank")
    assert (breaker.retry_at, breaker.reason) == (None, "Opened by the system: Outage")


def test_a_breaker_with_a_slash_in_its_name_holds_its_jobs(declare):
    @declare(breaker="stripe/v1")
    def charge(): ...

    enqueued = charge.enqueue()

    operations.open_breaker("stripe/v1")
    run_jobs()

    assert enqueued.status == "blocked"


def test_a_reason_may_be_a_lazy_translation():
    factories.BreakerFactory()

    operations.open_breaker("bank", reason=gettext_lazy("Sent by mistake."))

    assert AuditEntry.objects.get().reason == "Sent by mistake."
