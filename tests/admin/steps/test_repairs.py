"""A repair of a workflow says what it will do, on every page and in every command."""

from __future__ import annotations

import re
from datetime import timedelta
from html import unescape
from io import StringIO

import pytest
from cryptography.fernet import Fernet
from django.core.management import call_command
from django.urls import reverse

from django_pgjobs import Cancel, JobContext, get_job, operations
from django_pgjobs.exceptions import PermissionRequired
from django_pgjobs.models import AuditEntry, CompletedJob
from django_pgjobs.models.steps import JobStep
from django_pgjobs.monitoring.diagnosis import diagnose
from django_pgjobs.operations.actions import step_forecasts
from django_pgjobs.operations.actions.rescheduling import replay_workflows
from django_pgjobs.testing import run_jobs
from tests.admin.conftest import url
from tests.releases.schemas import migrate_old_rows
from tests.tiers import sample

pytestmark = pytest.mark.django_db

OVERVIEW = reverse("admin:app_list", args=["django_pgjobs"])


def text_of(response):
    return unescape(response.text)


def page_of(client, job, action="change", **query):
    return client.get(url("completedjob", action, job.id), query)


def main_buttons(page):
    """Return the labels of the buttons that stand out, with the URLs of those that are links."""
    # A job's page has other forms below its headline.
    top = page.text.partition('class="pg-side"')[0]
    found = re.findall(r'class="button"(?: href="(.*?)")?>(.*?)<', top)
    return {label: unescape(address) for address, label in found}


def losses(client):
    """Return the overview's problems about lost jobs, each with its buttons."""
    problems = client.get(OVERVIEW).context["problems"]
    return [one for one in problems if one[0].kind in {"dead_jobs", "cancelled_dependents"}]


def why(job):
    return " ".join(diagnose(job.id).reasons)


def run(definition, **arguments):
    job = definition.enqueue(**arguments)
    run_jobs(raise_errors=False)
    return job


@pytest.fixture
def effects():
    return []


@pytest.fixture
def outage():
    """Return the names of the services that are down."""
    return {"airline"}


@pytest.fixture
def trip(declare, effects, outage):
    def fly():
        if "airline" in outage:
            raise ConnectionError("The airline is down.")
        effects.append("flight")

    @declare(name="tests.trip", max_attempts=1)
    def trip(context: JobContext, ends: str = "raise") -> None:
        context.step("hotel", lambda: effects.append("hotel"))
        try:
            context.step("flight", fly)
        except ConnectionError as error:
            if ends == "no undo":
                raise
            context.step("release room", lambda: effects.append("released"))
            if ends != "go on":
                raise {"raise": error, "wrap": ValueError("No trip."), "cancel": Cancel()}[ends]  # noqa: B904
        if "mail" in outage:
            raise TimeoutError

    return trip


@pytest.mark.parametrize("is_encrypted", sample([False, True]))
@pytest.mark.parametrize("ends", ["raise", "wrap", "cancel"])
def test_the_main_button_of_a_saga_leads_to_a_repair_with_all_its_effects(
    operator, trip, effects, outage, settings, *, ends, is_encrypted
):
    if is_encrypted:
        settings.PGJOBS = {"ENCRYPTION_KEYS": [Fernet.generate_key().decode()], "ENCRYPT": True}
    job = run(trip, ends=ends)
    outage.clear()

    ((label, address),) = main_buttons(page_of(operator, job)).items()
    assert label == "Retry from a step…"
    assert "pgjobs_redrive" not in why(job)
    assert "already run (1): 'release room'" in why(job)
    steps = re.findall(r'href="(\?step=.*?)"', operator.get(address).text)
    assert steps == ["?step=hotel", "?step=flight", "?step=release+room"]
    asked = text_of(operator.get(address + steps[0]))
    assert "run again (3): 'hotel', 'flight', 'release room'." in asked
    operator.post(address + steps[0], {"step": "hotel"})
    run_jobs()

    assert effects == ["hotel", "released", "hotel", "flight"]


def test_a_retry_from_the_failed_step_names_the_undo_and_what_stays_undone(operator, trip):
    job = run(trip)

    asked = text_of(page_of(operator, job, "act-redrive-from", step="flight"))
    later = text_of(page_of(operator, job, "act-redrive-from", step="release room"))

    assert "already run (1): 'release room'. If one of them has undone" in asked
    assert "will not run again (1): 'hotel'." in asked
    assert ("would fail again" in asked, "would fail again" in later) == (False, True)


def test_no_confirmation_puts_a_futile_retry_first(operator, trip):
    job = run(trip)

    single = page_of(operator, job, "act-redrive")
    bulk = operator.get(url("completedjob", "redrive"), {"status": "dead"})

    assert list(main_buttons(single)) == ["Retry from a step…"]
    assert not main_buttons(bulk)
    assert step_forecasts.REPEATS_FAILURE in text_of(bulk)


def test_a_saga_that_an_older_worker_ended_is_known_by_its_error(operator, trip):
    job = run(trip)
    JobStep.objects.update(fatal_claim=None)
    migrate_old_rows()

    assert list(main_buttons(page_of(operator, job))) == ["Retry from a step…"]


@pytest.mark.parametrize(
    ("ends", "said"), [("no undo", "run again (1): 'flight'"), ("go on", "again (1): 'flight'")]
)
def test_a_retry_that_can_succeed_stays_the_main_button(operator, trip, outage, ends, said):
    outage.add("mail")
    job = run(trip, ends=ends)
    outage.clear()

    ((label, address),) = main_buttons(page_of(operator, job)).items()
    ((_problem, fix),) = losses(operator)
    asked = operator.get(address)
    assert (label, fix.label, list(main_buttons(asked))) == ("Retry…", "Retry…", ["Retry"])
    assert said in text_of(asked)
    assert "pgjobs_redrive" in why(job)
    operator.post(address)
    run_jobs()

    assert get_job(job.id).status == "completed"


def test_a_job_without_steps_is_retried_with_one_click(operator, declare):
    @declare(max_attempts=1)
    def fails() -> None:
        raise ConnectionError

    job = run(fails)

    assert main_buttons(page_of(operator, job)) == {"Retry": ""}


def test_the_overview_and_its_alert_advise_a_step_for_a_saga(operator, viewer, trip):
    job = run(trip)

    ((problem, fix),) = losses(operator)

    assert fix.url == url("completedjob", "act-redrive-from", job.id)
    assert f"pgjobs_why {job.id}" in str(problem)
    assert "flight" not in str(problem)
    assert "redrive-from" not in viewer.get(OVERVIEW).text + page_of(viewer, job).text


def test_the_overview_warns_if_only_some_dead_jobs_would_fail_again(operator, trip):
    saga, _plain = run(trip), run(trip, ends="no undo")
    CompletedJob.objects.update(fingerprint="same")

    ((problem, fix),) = losses(operator)

    assert fix.label == "Retry…"
    assert f"pgjobs_why {saga.id}" in str(problem)


@pytest.mark.parametrize("ends", ["cancel", "no undo"])
def test_the_advice_on_cancelled_dependents_fits_their_parent(operator, trip, ends):
    parent = trip.enqueue(ends=ends)
    trip.using(after=parent.id).enqueue()
    run_jobs(raise_errors=False)

    ((problem, _fix),) = losses(operator)

    (lost,) = (one for one in (problem, *problem.consequences) if one.kind != "dead_jobs")
    assert ("pgjobs_redrive" in str(lost)) == (ends == "no undo")


@pytest.mark.slow
@pytest.mark.usefixtures("tables")
@pytest.mark.parametrize("options", [["--dry-run"], []])
def test_the_command_notes_a_recorded_failure(trip, options):
    saga, plain, out = run(trip), run(trip, ends="no undo"), StringIO()

    call_command("pgjobs_redrive", saga.id, plain.id, *options, stdout=out)

    assert f"note: 1 ({saga.id}). {step_forecasts.REPEATS_FAILURE}" in out.getvalue()


def test_a_hook_is_named_before_a_workflow_continues(operator, declare):
    @declare(name="tests.close")
    def close_account() -> None: ...

    @declare(name="tests.onboard", on_failure=close_account, max_attempts=1)
    def onboard(context: JobContext, has_steps: bool) -> None:
        if has_steps:
            context.step("open account", int)
        raise ConnectionError

    job, plain = run(onboard, has_steps=True), run(onboard, has_steps=False)
    said = f"on_failure job #{job.id + 1} has already run"

    assert said in why(job)
    assert said in text_of(page_of(operator, job, "act-redrive"))
    assert said in text_of(page_of(operator, job, "act-redrive-from", step="open account"))
    assert "on_failure" not in why(plain)
    bulk = operator.get(url("completedjob", "redrive"), {"status": "dead"})
    assert bulk.context["seen"].notes == {step_forecasts.HOOK_ENQUEUED: 1}


@pytest.fixture
def once(declare):
    """Return a dead job, whose step "pay" has had its effect but has no result."""

    def once(case):
        def pay(context):
            if case == "saw a cancellation":
                get_job(context.id).cancel()
                return context.is_cancelled
            if case == "outcome unknown":
                raise SystemExit(1)
            if case == "stopped early":
                return None
            return object()

        @declare(name="tests.pay", backoff=0)
        def handler(context: JobContext) -> None:
            context.step("pay", lambda: pay(context), max_attempts=1)
            raise Cancel

        job = run(handler)
        run_jobs(raise_errors=False)
        if case == "stopped early":
            # Only a stored step has this mark.
            JobStep.objects.filter(name="pay").update(stopped_early=True)
        return job

    return once


@pytest.mark.parametrize(
    ("case", "said", "note"),
    [
        ("result not stored", "step 'pay' has succeeded", step_forecasts.REPEATS_CALL),
        ("outcome unknown", "'pay' must not run twice", step_forecasts.REPEATS_ONCE_ONLY),
        ("saw a cancellation", "saw a cancellation", step_forecasts.STOPS_AT_CANCELLED),
        ("stopped early", "'pay' has stopped early", step_forecasts.REPEATS_STOPPED),
    ],
)
def test_a_call_that_a_retry_repeats_is_named(operator, once, case, said, note):
    job = once(case)

    page = page_of(operator, job)
    bulk = operator.get(url("completedjob", "redrive"), {"status": get_job(job.id).status})
    problems = [str(problem) for problem, _fix in losses(operator)]

    assert page.context["steps"][0].state == case.replace("saw a cancellation", "outcome unknown")
    for text in (text_of(page), text_of(page_of(operator, job, "act-redrive")), why(job)):
        assert said in text
    assert bulk.context["seen"].notes[note] == 1
    is_dead = case in {"result not stored", "outcome unknown"}
    assert ("calls a step again" in str(problems)) == is_dead


@pytest.fixture
def approval(declare, effects, outage):
    @declare(name="tests.approval")
    def approval(context: JobContext, kind: str) -> None:
        context.step("ask", lambda: effects.append("asked"))
        if outage and kind == "sleep":
            context.sleep("wait", timedelta(days=30))
        elif outage:
            context.receive("wait", timeout=timedelta(days=30))
        context.step("pay", lambda: effects.append("paid"))

    return approval


@pytest.mark.parametrize("kind", ["sleep", "receive"])
def test_run_now_lets_go_of_a_wait_only_if_a_deploy_has_removed_it(
    operator, approval, effects, outage, kind
):
    job = run(approval, kind=kind)
    address = url("activejob", "act-run", job.id)
    deadline = JobStep.objects.get(name="wait").deadline
    assert f'pg-plain" href="{address}"' in page_of(operator, job).text
    assert "replayed" in operator.get(address).text

    operator.post(address)
    assert len(run_jobs()) == 1
    assert (effects, JobStep.objects.get(name="wait").deadline) == (["asked"], deadline)

    outage.clear()
    assert operations.reschedule([job.id]).skipped == [job.id]
    operator.post(address, {"reason": "Deployed."})
    run_jobs()
    assert (effects, get_job(job.id).status) == (["asked", "paid"], "completed")
    assert AuditEntry.objects.latest("pk").reason == "Deployed."


def test_a_replay_needs_the_permission_and_the_tenant(operator, viewer, approval, settings):
    job = run(approval, kind="sleep")

    with pytest.raises(PermissionRequired):
        replay_workflows(viewer.user, [job.id])
    settings.PGJOBS = {"OPERATOR_TENANTS": "tests.operators.only_tenant_7"}

    assert not replay_workflows(operator.user, [job.id]).rescheduled
    assert get_job(job.id).status == "retryable"
