"""Jobs as a project of each release declares them. A successful run notes its label in a table."""

from __future__ import annotations

import os
import threading
from dataclasses import dataclass
from datetime import UTC, datetime, timedelta
from decimal import Decimal
from enum import Enum
from uuid import UUID

from django.db import connection

import django_pgjobs
from django_pgjobs import Breaker, JobContext, Retry, Snooze, job

HAS_FORMAT_2 = hasattr(django_pgjobs, "enqueue_batch")
HAS_FORMAT_3 = hasattr(JobContext, "step")
HAS_FORMAT_4 = hasattr(JobContext, "uid")
HAS_FORMAT_8 = hasattr(JobContext, "write")
VERSION = tuple(map(int, django_pgjobs.__version__.split(".")[:2]))
KEY_OPTION = "unique_key" if VERSION >= (0, 16) else "idempotency_key"
HAS_FORMAT_11 = VERSION >= (0, 9)
HAS_FORMAT_12 = VERSION >= (0, 10)
HAS_FORMAT_13 = VERSION >= (0, 11)
HAS_FORMAT_19 = VERSION >= (0, 15)
COMPANY = UUID("0f8fad5b-d9cb-469f-a165-70867728950e")
LETTER = " Dear Zoë,\r\n\x1b[1m<b>3100.50 €</b> \n"
LATER = timedelta(hours=1)
DETAILS = {"net": Decimal("3100.50"), "on": datetime(2026, 1, 31, tzinfo=UTC), "$name": "Zoë"}


def note(label):
    with connection.cursor() as cursor:
        cursor.execute("INSERT INTO payroll_runs (label) VALUES (%s)", [label])


@job
def pay(context: JobContext, *, label: str, at_first: str = "", details: object = None):
    """Do as ``at_first`` says while the database is filled, and succeed afterwards."""
    match at_first if "FILLING" in os.environ else "":
        case "fail":
            raise ValueError("The account is closed.")
        case "retry":
            raise Retry(delay=LATER)
        case "snooze":
            raise Snooze(LATER)
        case "hang":
            context.progress(1, 2, "half")
            threading.Event().wait()
    note(label)
    return details


@job(breaker="bank")
def transfer(*, label: str):
    note(label)


@job(breaker=Breaker(name="tax office", cooldown=LATER))
def declare(*, label: str):
    note(label)


@job(cron="0 3 1 1 *")
def close_year():
    note("schedule")


if HAS_FORMAT_2:

    @job(group_by="account")
    def post(*, account: int, label: str):
        if "FILLING" in os.environ:
            raise Retry(delay=LATER)
        note(label)

    @job(limits=[django_pgjobs.Limit("mail", per_hour=1)])
    def mail(*, label: str):
        note(label)

    @job(**{"concurrency" if HAS_FORMAT_3 else "at_a_time": 2})
    def export(*, label: str):
        note(label)

    @job(unique_by="label", unique_for=LATER)
    def remind(*, label: str):
        note(label)

    @job
    def undo(*, label: str):
        note(f"undo {label}")

    @job(on_failure=undo)
    def book(*, label: str):
        note(label)

    @job
    def import_rows(context: JobContext, *, label: str):
        if context.cursor is None:
            context.save_cursor(41)
            raise Snooze(LATER)
        context.save_cursor(context.cursor + 1)
        note(f"{label} {context.cursor}")


if HAS_FORMAT_3:

    @job
    def approve(context: JobContext, *, label: str, parent_id: int):
        details = context.step("draft", lambda: note(f"draft {label}") or DETAILS, atomic=True)
        parent = context.wait_for_job("parent", parent_id)
        first, second = context.receive("first"), context.receive("second")
        assert (details, parent.status) == (DETAILS, "completed")
        note(f"{label} {first.value} {second.value}")

    @job
    def archive(*, label: str, columns: dict):
        note(f"{label} {' '.join(columns)}")


if HAS_FORMAT_4:

    @job
    def refund(context: JobContext, *, label: str):
        def by_card():
            note(f"{label} by card")
            raise ValueError("expired")

        try:
            context.step("card", by_card)
        except ValueError as error:
            note(f"{label} to {context.receive('account').value}, card {error}")


if HAS_FORMAT_8:

    @job
    def write_letter(context: JobContext, *, label: str):
        context.write(LETTER)


if HAS_FORMAT_11:

    class Currency(Enum):
        EURO = "EUR"

    @dataclass
    class Bonus:
        amount: Decimal
        currency: Currency

    @job
    def award(*, label: str, bonus: Bonus):
        note(f"{label} {bonus.amount} {bonus.currency.name}")


if HAS_FORMAT_12:

    @job
    def calculate(*, label: str) -> Bonus:
        return Bonus(DETAILS["net"], Currency.EURO)

    @job
    def announce(context: JobContext, *, label: str):
        (parent,) = context.parents
        note(f"{label} {parent.result.amount} {parent.result.currency.name}")


if HAS_FORMAT_13:

    @job(limits=[django_pgjobs.Limit("reports", concurrency=2, per_tenant=True)])
    def report(context: JobContext, *, label: str):
        assert context.tenant == COMPANY
        note(label)

    # Only on leap days, so that it doesn't fire in a test. The oldest workers can't read `every`.
    django_pgjobs.schedule(
        report,
        name="yearly",
        cron="0 0 29 2 *",
        tenant=COMPANY,
        arguments={"label": "yearly report"},
    )


if HAS_FORMAT_19:

    @job(tenant_by="company")
    def file_taxes(context: JobContext, *, label: str, company: int):
        assert context.tenant == company
        note(label)
