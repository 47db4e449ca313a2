"""An erasure takes what is certain, reports what is doubtful, and passes over the rest."""

from __future__ import annotations

from dataclasses import dataclass
from unittest.mock import ANY

import pytest
from django.core.management import CommandError, call_command
from pydantic import BaseModel, Field

from django_pgjobs.definitions.privacy.encryption import new_key
from django_pgjobs.models import ActiveJob, AuditEntry
from django_pgjobs.operations import Person, erase
from django_pgjobs.operations.access.audit import record
from django_pgjobs.operations.access.system_actors import SystemActor
from django_pgjobs.operations.actions import erasure
from django_pgjobs.operations.actions.schedules import put_schedule
from django_pgjobs.testing import run_jobs
from tests.app.jobs import echo

pytestmark = pytest.mark.usefixtures("db")

ANN = "ann@example.com"
PHONE = "2025550143"
ID = "1b2c3d4e-0000-4000-8000-00000000abc7"


def erase_value(text, value):
    """Store the value in a job and in the audit log, which PostgreSQL matches, and erase."""
    echo.enqueue(value)
    record(None, "pause queue", details={"note": value})
    return erase(Person(text=text))


@pytest.mark.parametrize(
    ("text", "value"),
    [
        (PHONE, f"tel:{PHONE}"),
        ("annlee84", "annlee84.csv"),
        (ID, f"{ID}.1.pdf"),
        (ID, f"v2.{ID}"),
        (ID, f"7{ID.replace('-', '')}7"),
        (f"user:{ID}", f"user:{ID}.1"),
        ("Ann Lee", "Ann Lee-2026.pdf"),
        ("Ann Lee", "Ann Lee - invoice"),
        ("Zoë Li", r'{"to": "Zo\u00eb Li"}'),
    ],
)
def test_a_certain_match_is_erased(text, value):
    done = erase_value(text, value)

    assert (done.jobs, done.entries, done.uncertain) == (1, 1, [])


@pytest.mark.parametrize(
    ("text", "value"),
    [
        (PHONE, f"+1{PHONE}"),
        (PHONE, float(PHONE)),
        ("532013", "DE89370400440532013000"),
        ("annlee84", "annlee84.2026.csv"),
        ("annlee84", "annlee845"),
        ("1042", "001042"),
        ("1042", 1042.0),
        ("1042", "1042.1.pdf"),
        ("Ann Lee", "Ann Lee-Smith"),
        ("Ann Lee", "Ann Lee\u2011Smith"),
        (ANN, f"{ANN}.gz"),
    ],
)
def test_a_doubtful_match_is_left_and_reported(text, value):
    done = erase_value(text, value)

    entry = AuditEntry.objects.get(act="pause queue")
    assert (done.jobs, done.entries) == (0, 0)
    assert done.uncertain == [f"job {ActiveJob.objects.get().pk}"]
    assert done.uncertain_records == [f"admin_audit_log {entry.pk}"]


@pytest.mark.parametrize(
    ("text", "value"),
    [
        ("1042", 10420),
        ("1042", 0.1042),
        ("10421", "10421.05"),
        (ANN, f"{ANN}.au"),
        ("price", {"unit_price": 1}),
    ],
)
def test_something_else_is_no_match(text, value):
    assert erase_value(text, value) == erasure.Erasure()


def test_a_doubt_outside_of_jobs_fails_the_command_until_it_is_erased(capsys):
    record(None, "pause queue", reason=f"For +1{PHONE}")

    call_command("pgjobs_erase", text=PHONE, dry_run=True)
    assert "admin_audit_log" in capsys.readouterr().err
    with pytest.raises(CommandError, match="admin_audit_log"):
        call_command("pgjobs_erase", text=PHONE)
    call_command("pgjobs_erase", text=[PHONE, f"+1{PHONE}"])

    assert not AuditEntry.objects.filter(reason__contains=PHONE)


def test_a_user_of_one_tenant_learns_nothing_about_other_records():
    record(None, "pause queue", reason=f"For +1{PHONE}")
    actor = SystemActor(name="anna", tenants=frozenset({7}))

    assert erasure.erase(actor, Person(text=PHONE)) == erasure.Erasure()


def test_a_key_that_may_be_another_address_is_doubtful():
    job = echo.using(unique_key=f"mary-{ANN}").enqueue()

    assert erase(Person(text=ANN)) == erasure.Erasure(uncertain=[f"job {job.id}"])
    assert erase(Person(text=f"mary-{ANN}")).jobs == 1


def test_a_key_is_erased_if_it_or_its_job_has_the_whole_address():
    echo.using(unique_key=f"welcome:{ANN}").enqueue()
    echo.using(unique_key=f"welcome-{ANN}").enqueue(ANN)

    previewed = erasure.preview(Person(text=ANN))
    assert previewed == erasure.ErasurePreview(jobs=2, cancelled=[ANY, ANY])
    assert erase(Person(text=ANN)) == erasure.Erasure(jobs=2)


@dataclass
class Shipment:
    customer_id: int
    id: int = 0


@dataclass
class Truck:
    shipments: tuple[Shipment, ...]


class Invoice(BaseModel):
    customer_id: int = Field(alias="customerId")


class TestTypedArguments:
    @pytest.fixture
    def send(self, declare):
        @declare()
        def send(item: Shipment | Truck | Invoice | list[Shipment], customer_ids=None): ...

        return send

    @pytest.mark.parametrize("is_encrypted", [False, True])
    def test_a_field_matches_at_any_depth(self, send, settings, capsys, is_encrypted):
        settings.PGJOBS = {"ENCRYPTION_KEYS": [new_key()], "ENCRYPT": is_encrypted}
        send.enqueue(Shipment(42))
        run_jobs()
        for item in ([Shipment(42)], Truck((Shipment(42),)), Invoice(customerId=42)):
            send.enqueue(item)
        put_schedule(None, send, name="monthly", cron="@monthly", arguments={"item": Shipment(42)})

        call_command("pgjobs_erase", argument="customer_id=42")

        output = capsys.readouterr()
        assert "jobs erased: 4" in output.out
        assert "schedules deleted: 1" in output.out
        assert not output.err

    def test_other_values_and_other_fields_are_left(self, send):
        send.enqueue(Shipment(420, id=42))
        send.enqueue(Shipment(43), {"product_id": 42})

        assert erase(Person(arguments={"customer_id": 42})) == erasure.Erasure()

    def test_the_id_of_an_object_is_doubtful(self, send):
        job = send.enqueue(Shipment(43, id=42))

        assert erase(Person(arguments={"id": 42})) == erasure.Erasure(uncertain=[f"job {job.id}"])
