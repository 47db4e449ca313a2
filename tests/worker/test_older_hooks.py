"""The failure hook of a job with an older payload version gets the arguments after upcast."""

from __future__ import annotations

from dataclasses import dataclass
from io import StringIO

import pytest
from django.core.management import call_command
from django.db import connection

from django_pgjobs import operations
from django_pgjobs.definitions.declarations import list_declarations
from django_pgjobs.definitions.privacy.encryption import encrypt_arguments, new_key
from django_pgjobs.definitions.registry import registry
from django_pgjobs.models import ActiveJob, CompletedJob
from django_pgjobs.store.enqueue import store_declarations
from django_pgjobs.store.gates.hooks import declare_hooks
from django_pgjobs.testing import run_jobs
from tests import factories

pytestmark = pytest.mark.django_db

IBAN = "DE02120300000000202051"


@dataclass
class Page:
    number: int


def rename(arguments, _version):
    arguments["doc"] = arguments.pop("document")
    return arguments


@pytest.fixture
def fail_old_job(declare):
    """Return a function that deploys a job with this hook, and cancels one of version 1."""

    def fail_old_job(hook, upcast=rename, **stored):
        @declare(name="extract", on_failure=hook, payload_version=2, upcast=upcast, redact="iban")
        def extract(*, doc: Page | int, iban, pages=1): ...

        declare_hooks(connection, registry.hooks(queue="default", max_attempts=1))
        store_declarations(connection, list_declarations(registry))
        fields = {"payload": {"document": 7, "iban": IBAN, "pages": 3}} | stored
        operations.cancel(factories.pending_job(job_name="extract", **fields))
        return ActiveJob.objects.get()

    return fail_old_job


@pytest.mark.parametrize(
    "options",
    [{"payload_version": 2, "upcast": rename}, {"payload_version": 2}, {}],
    ids=["own upcast", "same version", "unchanged"],
)
def test_a_hook_and_its_clone_get_a_renamed_argument(declare, fail_old_job, options):
    @declare(**options)
    def mark_failed(*, doc=None):
        return doc

    operations.clone(fail_old_job(mark_failed))

    assert [run.result for run in run_jobs()] == [7, 7]


def test_a_hook_uses_only_its_own_upcast(declare, fail_old_job):
    @declare(payload_version=2, upcast=lambda old, _version: old | {"doc": old["document"] + 1})
    def mark_failed(*, doc):
        return doc

    fail_old_job(mark_failed)

    assert [run.result for run in run_jobs()] == [8]


def test_a_hook_gets_a_renamed_object(declare, fail_old_job):
    seen = []

    @declare
    def mark_failed(*, doc: Page):
        seen.append(doc)

    fail_old_job(mark_failed, payload={"document": {"$typed": {"number": 7}}})
    run_jobs()

    assert seen == [Page(7)]


def test_a_hook_runs_although_the_upcast_of_its_job_raises(declare, fail_old_job):
    @declare
    def mark_failed(*, pages=0):
        return pages

    fail_old_job(mark_failed, lambda old, _version: old.pop("pages") / 0)

    assert [run.result for run in run_jobs()] == [3]


def test_the_hook_of_a_hook_gets_the_renamed_argument_too(declare, fail_old_job):
    @declare
    def give_up(*, doc=None):
        return doc

    @declare(on_failure=give_up)
    def mark_failed(*, doc=None):
        return doc

    operations.cancel(fail_old_job(mark_failed))

    assert [(run.name, run.result) for run in run_jobs()] == [(give_up.name, 7)]


def test_a_hook_that_is_moved_is_upcast_once(declare, fail_old_job):
    @declare
    def mark_failed(*, pages=0):
        return pages

    @declare
    def report(*, pages=0):
        return pages

    hook = fail_old_job(mark_failed, lambda old, _version: old | {"pages": old["pages"] * 10})
    operations.move(hook, job=report)

    assert [run.result for run in run_jobs()] == [30]


@pytest.mark.parametrize("name", ["iban", "former_name_of_iban"])
def test_a_job_and_its_hook_hide_what_the_job_redacts(declare, fail_old_job, name):
    @declare
    def mark_failed(*, doc): ...

    hook = fail_old_job(mark_failed, payload={name: IBAN, "pages": 31337})

    for job in (hook, CompletedJob.objects.get()):
        call_command("pgjobs_show", str(job.pk), stdout=(shown := StringIO()))
        assert "31337" in shown.getvalue()
        assert IBAN not in shown.getvalue()


def test_the_hook_of_a_current_job_stores_only_what_it_takes(declare, fail_old_job):
    @declare
    def mark_failed(*, doc):
        return doc

    hook = fail_old_job(mark_failed, payload={"doc": 7, "iban": IBAN}, payload_version=2)

    assert (hook.payload, hook.meta) == ({"doc": 7}, None)


def test_an_old_job_that_is_no_hook_keeps_an_argument_that_upcast_forgot(declare):
    @declare(payload_version=2, upcast=lambda old, _version: old)
    def mark_failed(*, doc=None):
        return doc

    factories.pending_job(job_name=mark_failed.name, payload={"document": 7})
    run_jobs(raise_errors=False)

    assert not CompletedJob.objects.filter(status="completed").exists()


def test_a_hook_gets_a_renamed_argument_that_is_encrypted(declare, fail_old_job, settings):
    settings.PGJOBS = {"ENCRYPTION_KEYS": [new_key()]}

    @declare
    def mark_failed(*, doc):
        return doc

    payload = encrypt_arguments({"document": 7}, ["document"], job_name="extract", tenant_id=0)
    fail_old_job(mark_failed, payload=payload)

    assert [run.result for run in run_jobs()] == [7]
