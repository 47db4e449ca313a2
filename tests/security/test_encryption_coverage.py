"""``pgjobs_encrypt`` reaches hooks and jobs that are gone, and says what it leaves."""

from __future__ import annotations

import json
import re
from io import StringIO

import pytest
from django.core.checks import run_checks
from django.core.management import CommandError, call_command
from django.db import connections
from django.test.utils import CaptureQueriesContext

from django_pgjobs import JobContext, Limit
from django_pgjobs.definitions.privacy.encryption import new_key, stored_arguments
from django_pgjobs.definitions.privacy.keys import list_key_ids
from django_pgjobs.definitions.registry import registry
from django_pgjobs.exceptions import UndecodablePayload
from django_pgjobs.models import ActiveJob, CompletedJob
from django_pgjobs.models.steps import JobStep
from django_pgjobs.operations import Person, erase, put_schedule
from django_pgjobs.operations.privacy.reencryption import reencrypt
from django_pgjobs.testing import run_jobs
from tests import factories
from tests.app.jobs import echo
from tests.security.steps import dump

pytestmark = pytest.mark.django_db

OLD, NEW = new_key(), new_key()
IBAN = "DE02120300000000202051"


@pytest.fixture
def use_keys(settings):
    def use_keys(*keys, **more):
        settings.PGJOBS = {"ENCRYPTION_KEYS": keys, **more}

    use_keys(OLD)
    return use_keys


@pytest.fixture
def deploy(declare, use_keys):
    @declare(name="refund")
    def refund(context: JobContext, iban):
        return context.step("look up", lambda: iban)

    def pay(iban):
        raise ConnectionError

    return lambda **options: declare(name="pay", max_attempts=1, on_failure=refund, **options)(pay)


def count_plain():
    return str([*CompletedJob.objects.values(), *JobStep.objects.values()]).count(IBAN)


@pytest.mark.parametrize(("encrypt", "plain"), [(["iban"], 0), (False, 4)])
class TestAHookFollowsItsJob:
    def test_when_it_runs(self, deploy, encrypt, plain):
        deploy(encrypt=encrypt).enqueue(IBAN)
        run_jobs(raise_errors=False)

        assert count_plain() == plain

    def test_when_the_history_is_encrypted(self, deploy, encrypt, plain):
        deploy().enqueue(IBAN)
        run_jobs(raise_errors=False)
        deploy(encrypt=encrypt)

        reencrypt()

        assert count_plain() == plain
        assert stored_arguments(CompletedJob.objects.get(job_name="refund")) == {"iban": IBAN}


@pytest.mark.parametrize("encrypt", [True, False])
def test_the_setting_covers_an_unknown_job_once_it_has_finished(use_keys, encrypt):
    use_keys(OLD, ENCRYPT=encrypt)
    factories.completed_job(job_name="gone", payload={"iban": IBAN})
    factories.pending_job(job_name="of another codebase", payload={"iban": IBAN})

    reencrypt()

    assert count_plain() == (not encrypt)
    assert ActiveJob.objects.get().payload == {"iban": IBAN}


def test_the_hook_of_a_removed_job_is_rotated_and_erased(deploy, use_keys):
    pay = deploy(encrypt=True)
    pay.enqueue(IBAN)
    run_jobs(raise_errors=False)
    registry.remove(pay.definition)

    use_keys(NEW, OLD)
    assert reencrypt().unreadable == 0
    use_keys(NEW)
    assert not erase(Person(text="somebody@example.com")).unreadable
    erase(Person(text=IBAN))

    assert [job.payload for job in CompletedJob.objects.all()] == [{"$erased": True}] * 2


def test_a_rotation_does_not_make_a_copied_token_readable(deploy, use_keys):
    deploy(encrypt=True).enqueue(IBAN)
    ActiveJob.objects.update(job_name=echo.name)
    use_keys(NEW, OLD)

    reencrypt()

    with pytest.raises(UndecodablePayload, match="of pay"):
        stored_arguments(ActiveJob.objects.get())


def test_a_batch_takes_as_many_statements_as_one_row(use_keys):
    counts = []
    for jobs, keys in ((1, [OLD]), (20, [NEW, OLD])):
        for number in range(jobs):
            factories.completed_job(job_name=echo.name, payload={"value": number}, result=number)
        use_keys(*keys, ENCRYPT=True)
        with CaptureQueriesContext(connections["default"]) as queries:
            reencrypt()
        counts.append(len(queries))

    assert counts[1] <= counts[0]
    values = [stored_arguments(job)["value"] for job in CompletedJob.objects.order_by("pk")]
    assert values == [0, *range(20)]


def dry_run(*flags):
    output = StringIO()
    call_command("pgjobs_encrypt", "--dry-run", *flags, stdout=output)
    return output.getvalue()


#: By job name, the options before and after a deploy. None removes the job.
DEPLOYS = {
    "usual": ({}, {}),
    "exempt": ({}, {"encrypt": False}),
    "partly": ({}, {"encrypt": ["note"]}),
    "debounced": ({"debounce": "1h"},) * 2,
    "limited": ({"limits": [Limit("calls", per_hour=9, by="who")]},) * 2,
    "narrowed": ({"unique_for": "1h"}, {"unique_for": "1h", "unique_by": "note"}),
    "ungrouped": ({"group_by": "who"}, {}),
    "removed": ({"unique_by": "who"}, None),
    "foreign": ({"debounce": "1h"}, None),
}


@pytest.mark.slow
def test_a_dump_has_exactly_the_arguments_that_the_dry_run_listed(
    tables, conninfo, declare, deploy, use_keys
):
    def visit(context: JobContext, who, note):
        context.write(note)
        return context.step("read", lambda: note)

    for name, (before, _) in DEPLOYS.items():
        declare(name=name, **before)(visit).enqueue(f"MARK_{name}_who", f"MARK_{name}_note")
    deploy().enqueue("MARK_pay_iban")
    put_schedule("pay", name="yearly", cron="@yearly", arguments={"iban": "MARK_pay_iban"})
    run_jobs(raise_errors=False)
    for name, (_, after) in DEPLOYS.items():
        registry.remove(registry.get(name))
        if after is not None:
            declare(name=name, **after)(visit)
    use_keys(OLD, ENCRYPT=True)

    text = dry_run()
    survey = json.loads(dry_run("--json"))
    done = reencrypt()

    listed = {(one["job"], one["argument"]) for one in survey["readable"]}
    assert set(re.findall("MARK_([a-z]+)_([a-z]+)", dump(conninfo))) == listed
    assert len({one["reason"] for one in survey["readable"]}) == 6
    assert {(one.job, one.argument, one.rows) for one in done.readable} == {
        (*one, 1) for one in listed
    }
    assert (survey["plain"]["pay"], survey["outdated"]) == (2, done.changed)
    assert "debounced: note" in text
    assert "MARK" not in text + str(survey)


def test_the_dry_run_lists_a_tenants_key_that_is_older_than_the_encryption(deploy):
    deploy().using(tenant="ann@example.com").enqueue(IBAN)
    deploy(encrypt=True).using(tenant="bob@example.com").enqueue(IBAN)

    (readable,) = json.loads(dry_run("--json"))["readable"]

    assert (readable["argument"], readable["rows"]) == ("(tenant)", 1)


@pytest.mark.parametrize("columns", [{"payload": {"value": 1}}, {"result": 1}])
def test_the_dry_run_names_the_keys_in_use_or_missing(use_keys, columns):
    use_keys(OLD, ENCRYPT=True)
    factories.completed_job(job_name=echo.name, **columns)
    reencrypt()
    use_keys(NEW, OLD)
    new_id, old_id, _derived = list_key_ids()

    survey = json.loads(dry_run("--json"))
    assert (survey["keys"], survey["keys_in_use"]) == ([new_id, old_id], [old_id])
    for keys in ([NEW], []):
        use_keys(*keys)
        with pytest.raises(CommandError, match=old_id):
            dry_run()


@pytest.mark.parametrize(
    ("options", "encrypt", "warns"),
    [
        ({"debounce": "1m"}, True, True),
        ({"unique_for": "1h"}, True, True),
        ({"debounce": "1m", "unique_by": "iban"}, True, False),
        ({"debounce": "1m", "encrypt": False}, True, False),
        ({"debounce": "1m"}, False, False),
    ],
)
def test_a_check_warns_of_an_implied_key(deploy, use_keys, options, encrypt, warns):
    use_keys(OLD, ENCRYPT=encrypt)
    deploy(**options)

    messages = run_checks(include_deployment_checks=True)

    assert [one.id for one in messages if one.obj == "Job 'pay'"] == ["pgjobs.W018"] * warns
