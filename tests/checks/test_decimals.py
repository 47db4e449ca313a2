"""The check that jobs in threads compute as the thread that loaded the project does."""

from __future__ import annotations

import decimal
from concurrent.futures import ThreadPoolExecutor
from contextvars import Context

import pytest
from django.core.checks import run_checks

from django_pgjobs import get_job
from django_pgjobs.testing import run_jobs


def warnings():
    return [message.msg for message in run_checks() if message.id == "pgjobs.W023"]


def tax():
    return str((decimal.Decimal("2.50") * 5 / 100).quantize(decimal.Decimal("0.01")))


@pytest.mark.parametrize(
    ("name", "value"),
    [
        ("prec", 4),
        ("rounding", decimal.ROUND_HALF_UP),
        ("Emin", -9),
        ("Emax", 9),
        ("capitals", 0),
        ("clamp", 1),
        ("traps", [decimal.FloatOperation]),
    ],
)
def test_an_option_of_one_thread_gets_a_warning(name, value):
    with decimal.localcontext(**{name: value}):
        (warning,) = warnings()

    assert f"DefaultContext.{name}" in warning


def test_a_site_that_only_computes_gets_no_warning():
    with decimal.localcontext() as context:
        tax()

        assert context.flags[decimal.Inexact]
        assert warnings() == []


def test_the_advice_ends_the_warning_and_reaches_threads(monkeypatch):
    with decimal.localcontext(rounding=decimal.ROUND_HALF_UP), ThreadPoolExecutor(1) as thread:
        monkeypatch.setattr(decimal.DefaultContext, "rounding", decimal.ROUND_HALF_UP)

        assert warnings() == []
        assert thread.submit(Context().run, tax).result() == tax() == "0.13"


def test_the_amounts_of_existing_jobs_stay(db, declare):
    handle = declare(tax).enqueue()

    with decimal.localcontext(rounding=decimal.ROUND_HALF_UP):
        run_jobs()

    assert get_job(handle.id).result == "0.12"
