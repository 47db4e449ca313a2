"""New problems appear on the overview while the user has unfolded a part of the list."""

from __future__ import annotations

import pytest

from django_pgjobs.operations import pause_job
from tests import factories
from tests.night import ADMIN
from tests.tiers import sample

expect = pytest.importorskip("playwright.sync_api").expect

pytestmark = pytest.mark.slow


def refresh_with_a_new_problem(page):
    factories.dead_job(job_name="payroll", fingerprint="f2")
    factories.pending_job(queue_name="payroll")
    page.evaluate("document.dispatchEvent(new Event('visibilitychange'))")
    expect(page.locator("#queues")).to_contain_text("payroll")


@pytest.mark.parametrize("label", sample(["Other remedies", "More pauses and caps"]))
def test_a_new_problem_appears_beside_an_unfolded_part(visitor, label):
    factories.dead_job(fingerprint="f1")
    for name in "abcd":
        pause_job(name)
    page = visitor.open(ADMIN)
    page.locator("#problems summary", has_text=label).last.click()

    refresh_with_a_new_problem(page)

    expect(page.locator("#problems")).to_contain_text("payroll")
    unfolded = page.locator("#problems details[open] summary")
    expect(unfolded).to_have_text([label])
    expect(unfolded).to_be_focused()


@pytest.mark.exhaustive
def test_a_focused_button_is_not_replaced(visitor):
    factories.dead_job(fingerprint="f1")
    page = visitor.open(ADMIN)
    button = page.locator("#problems").get_by_role("link", name="Retry…")
    button.focus()

    refresh_with_a_new_problem(page)

    expect(button).to_be_focused()
