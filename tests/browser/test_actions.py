"""Every action in a browser, from the button that leads to it to its entry in the audit log."""

from __future__ import annotations

import re
from datetime import timedelta

import pytest
from playwright.sync_api import expect

from django_pgjobs.models import ActiveJob, AuditEntry, QueueConfig, TenantConfig
from django_pgjobs.models.internal import FormPost
from tests import factories
from tests.fixtures.browser import has_theme
from tests.fixtures.workers import wait_until
from tests.night import ADMIN

#: The page, the buttons to press one after the other, and the action name in the audit log.
ACTIONS = [
    ("overview", ["Pause…", "Pause queue"], "pause queue"),
    ("overview", ["Recover jobs now…", "Recover jobs"], "run jobs of silent worker"),
    ("job blocked", ["Probe now"], "probe breaker"),
    ("job failed", ["Run now"], "reschedule jobs"),
    ("job running", ["Cancel job…", "Cancel job"], "cancel jobs"),
    ("job pending", ["Change priority…", "Change priority"], "change priority"),
    ("job scheduled", ["Reschedule…", "Reschedule"], "reschedule jobs"),
    ("job dead", ["Retry…", "Retry"], "redrive jobs"),
    ("errors", ["Mute"], "mute error"),
    ("errors", ["Unmute"], "unmute error"),
    ("progress", ["Stop"], "stop to redrive jobs"),
    ("jobs dead", ["Retry all 4…", "Retry 4 jobs"], "redrive jobs"),
    ("jobs cancelled", ["Delete all 1…", "Delete 1 job"], "purge jobs"),
    ("jobs waiting", ["Cancel all 1…", "Cancel 1 job"], "cancel jobs"),
    ("jobs scheduled", ["Reschedule all 16…", "Reschedule 16 jobs"], "reschedule jobs"),
    ("jobs scheduled", ["Cancel all 16…", "Cancel 16 jobs"], "cancel jobs"),
    ("name", ["Pause…", "Pause jobs"], "pause job"),
    ("name", ["Resume…", "Resume jobs"], "resume job"),
    ("confirm enqueue", ["Enqueue job"], "enqueue job"),
    ("workers", ["Drain…", "Drain worker"], "drain worker"),
    ("workers", ["Resume"], "resume worker"),
    ("limits", ["Close…", "Close breaker"], "close breaker"),
    ("limits", ["Block jobs…", "Open breaker"], "open breaker"),
    ("schedules", ["Run now"], "run schedule"),
    ("schedules", ["Pause…", "Pause schedule"], "pause schedule"),
    ("schedules", ["Resume"], "resume schedule"),
    ("queue", ["Save"], "change queue"),
]

#: What is typed wherever a page asks for it.
ANSWERS = {"reason": "A test.", "at": "2099-01-01T03:14", "priority": "5", "target": "2 min"}


@pytest.mark.exhaustive
@pytest.mark.timeout(600)
def test_every_action_works_without_scripts(visitor, pages, subtests, settings):
    settings.PGJOBS = {"LEASE_DURATION": timedelta(hours=2)}
    # The themes need their own scripts.
    page = visitor.open(pages["log"], scripts=has_theme())

    for name, buttons, action in ACTIONS:
        with subtests.test(f"{name}: {buttons[0]}"):
            later = AuditEntry.objects.filter(pk__gt=AuditEntry.objects.latest("pk").pk)
            page.goto(pages[name])
            for button in buttons:
                answer_and_press(page, button)
            assert set(later.values_list("act", "actor")) == {(action, "visitor 0")}


def answer_and_press(page, button):
    """Fill in the fields of a page, and press the first button with that text."""
    for field in page.locator(", ".join(f"[name={name}]" for name in ANSWERS)).all():
        field.fill(ANSWERS[field.get_attribute("name")])
    with page.expect_navigation():
        control = page.locator(f"#pgjobs :is(a, button):text-is('{button}')").first
        # Only a click notices a button that a theme has covered.
        if has_theme():
            control.click()
        else:
            control.press("Enter")


@pytest.mark.exhaustive
def test_a_form_is_saved(visitor, pages):
    page = visitor.open(pages["form tenant"])

    page.get_by_label("Max concurrent jobs").fill("3")
    page.get_by_role("button", name="Save", exact=True).click()

    expect(page.get_by_text("was changed successfully")).to_be_visible()
    assert TenantConfig.objects.get(pk=1).max_concurrent_jobs == 3


@pytest.mark.exhaustive
def test_a_job_is_cloned_with_other_arguments(visitor):
    job = factories.completed_job(payload={"number": 1})
    page = visitor.open(f"{ADMIN}completedjob/{job.pk}/change/")

    page.get_by_text("Clone with different arguments").click()
    page.get_by_label("number").fill("2")
    page.get_by_role("button", name="Enqueue the clone").click()

    expect(page.get_by_text("This is a clone")).to_be_visible()
    assert ActiveJob.objects.get().payload == {"number": 2}


def test_a_double_click_enqueues_one_job(visitor, connection):
    page = visitor.open(f"{ADMIN}activejob/enqueue/?job=tests.noop")
    # The second click comes while the first request waits, and makes the browser drop its answer.
    click_twice = """button => {
        button.click();
        window.clickAgain = new BroadcastChannel("again");
        clickAgain.onmessage = () => button.click();
    }"""
    other_tab = page.context.new_page()
    other_tab.goto(page.url)

    with connection.transaction():
        connection.execute("LOCK admin_audit_log")
        page.get_by_role("button", name="Enqueue job").evaluate(click_twice)
        wait_until(FormPost.objects.exists, "the first post")
        with page.expect_request(lambda request: request.method == "POST"):
            other_tab.evaluate("new BroadcastChannel('again').postMessage('')")

    expect(page.get_by_text("This form was already submitted.")).to_have_count(1)
    assert page.url.endswith(f"/{ActiveJob.objects.get().pk}/change/")


@pytest.mark.exhaustive
def test_a_queue_is_resumed_by_keyboard(visitor, pages):
    page = visitor.open(pages["overview"])

    for text in ("Resume email…", "Resume queue"):
        press_tab_until(page, text)
        with page.expect_navigation():
            page.keyboard.press("Enter")

    expect(page.get_by_text(re.compile("email.* resumed|resumed.*email", re.I))).to_be_visible()
    assert not QueueConfig.objects.get(pk="email").paused


def press_tab_until(page, text):
    """Move the focus forward until it is on the element with that text.

    Raises:
        AssertionError: No such element gets the focus.
    """
    for _ in range(60):
        page.keyboard.press("Tab")
        if page.evaluate("document.activeElement.textContent.trim()") == text:
            return
    raise AssertionError(f"Nothing with the text {text!r} gets the focus.")
