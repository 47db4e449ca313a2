"""A job computes with the ``decimal`` context of the thread that loaded the project."""

from __future__ import annotations

import decimal
from decimal import ROUND_DOWN, ROUND_HALF_UP, Decimal

import pytest

from django_pgjobs import get_job
from django_pgjobs.definitions.discovery import import_job_modules
from django_pgjobs.testing import run_jobs
from django_pgjobs.utils import decimals

pytestmark = pytest.mark.django_db


def tax():
    return str((Decimal("2.50") * 5 / 100).quantize(Decimal("0.01")))


async def atax():
    return tax()


@pytest.fixture
def project(monkeypatch):
    """Finish loading the project with a context of its own, and return that."""
    monkeypatch.setattr(decimals, "_loaded", [])
    with decimal.localcontext() as context:
        import_job_modules([])
    return context


def result_of(job):
    handle = job.enqueue()
    run_jobs()
    return get_job(handle.id).result


@pytest.mark.parametrize("handler", [tax, atax])
def test_a_job_rounds_as_the_project_does(declare, project, handler):
    project.rounding = ROUND_HALF_UP

    assert result_of(declare(handler)) == "0.13"


def test_a_project_that_sets_only_the_default_of_new_threads_gets_it(
    declare, project, monkeypatch
):
    monkeypatch.setattr(decimal.DefaultContext, "rounding", ROUND_HALF_UP)
    job = declare(tax)
    assert result_of(job) == "0.13"

    project.rounding = ROUND_DOWN
    assert result_of(job) == "0.12"


def test_a_local_context_of_the_caller_is_not_the_project_s(declare, project):
    with decimal.localcontext(rounding=ROUND_HALF_UP):
        assert result_of(declare(tax)) == "0.12"


def test_a_job_gets_the_traps_but_not_the_flags(declare, project):
    project.traps[decimal.FloatOperation] = True
    project.flags[decimal.Inexact] = True

    @declare
    def read():
        context = decimal.getcontext()
        return [context.traps[decimal.FloatOperation], context.flags[decimal.Inexact]]

    assert result_of(read) == [True, False]


def test_what_an_async_job_changes_reaches_neither_the_next_job_nor_the_project(declare, project):
    @declare
    async def change():
        before = tax()
        decimal.getcontext().rounding = ROUND_HALF_UP
        return before

    handles = [change.enqueue(), change.enqueue()]
    run_jobs()

    assert [get_job(handle.id).result for handle in handles] == ["0.12", "0.12"]
    assert project.rounding != ROUND_HALF_UP
