"""Layout with long text and on a phone, and the problem count on the admin's home page."""

from __future__ import annotations

import pytest
from playwright.sync_api import expect

from django_pgjobs.admin.jobs import list_page
from tests.fixtures.browser import has_overflow

#: Makes every text from users one long word.
LENGTHEN = """
    UPDATE jobs_completed SET error_message = repeat('x', 5000), payload = json_build_object('a', repeat('x', 900));
    UPDATE job_attempts SET error_message = repeat('x', 5000);
    UPDATE jobs_active SET progress = json_build_object('current', 1, 'message', repeat('x', 200))
        WHERE status = 'running';
    UPDATE queue_config SET pause_reason = repeat('x', 1000), paused_by = repeat('x', 150);
    UPDATE breakers SET reason = repeat('x', 1000);
    UPDATE job_batches SET name = repeat('x', 1000);
    UPDATE job_workers SET hostname = repeat('x', 63), release = repeat('x', 64);
    UPDATE cron_schedules SET name = name || repeat('x', 150);
    INSERT INTO admin_audit_log (actor, act, subject, reason)
        VALUES (repeat('x', 150), 'pause queue', repeat('x', 500), repeat('x', 1000));
"""  # noqa: E501

HIDDEN_BUTTONS = """
    [...document.querySelectorAll("#pgjobs table .button")]
        .filter((button) => !button.offsetWidth).map((button) => button.textContent)
"""

SOME = ("overview", "jobs dead", "limits")
OTHERS = (
    *("queue", "jobs running", "job dead", "errors", "tenants", "workers", "schedules"),
    *("batches", "batch", "log", "list queues", "form breaker", "form worker"),
)


@pytest.mark.exhaustive
@pytest.mark.timeout(900)
@pytest.mark.parametrize("names", [SOME, pytest.param(OTHERS, marks=pytest.mark.exhaustive)])
def test_long_text_fits_and_no_button_is_hidden(visitor, pages, connection, names, monkeypatch):
    monkeypatch.setattr(list_page, "PAGE", 6)
    connection.execute(LENGTHEN)
    page = visitor.open(pages["log"])
    faults = []

    for name in names:
        page.goto(pages[name])
        for width in (1280, 390):
            page.set_viewport_size({"width": width, "height": 900})
            if has_overflow(page):
                faults.append((name, width))
        faults += [(name, button) for button in page.evaluate(HIDDEN_BUTTONS)]

    assert faults == []


@pytest.mark.exhaustive
def test_the_home_page_shows_the_number_of_problems(visitor, pages, monkeypatch):
    monkeypatch.setattr("django_pgjobs.admin.common.timeouts.STATEMENT_TIMEOUT", "0")
    page = visitor.open("/admin/")

    expect(page.locator(f"th a[href='{pages['overview']}']")).to_contain_text("problems")


@pytest.mark.exhaustive
def test_the_first_job_is_on_the_first_screen_of_a_phone(visitor, pages):
    page = visitor.open(pages["jobs failed"], width=390)

    ours, job = (page.locator(one).first.bounding_box() for one in ("#pgjobs", "#jobs tbody a"))

    # A phone's browser shows about 660 pixels, and Django's header takes 160.
    assert job["y"] + job["height"] - ours["y"] < 500


@pytest.mark.exhaustive
def test_each_label_fits_its_button_on_a_phone(visitor, pages):
    buttons = visitor.open(pages["jobs dead"], width=390).locator("#jobs .actions .button")

    excess = buttons.evaluate_all("all => all.map((one) => one.scrollWidth - one.clientWidth)")

    assert set(excess) == {0}


@pytest.mark.exhaustive
def test_code_stands_on_the_line_of_its_sentence(visitor, pages):
    code = visitor.open(pages["overview"]).locator(".pg-problems code").first

    # An inline block that scrolls has its baseline at its bottom edge.
    expect(code).to_have_css("overflow", "visible")


@pytest.mark.exhaustive
def test_a_phone_shows_the_search_button_and_every_filter(visitor, pages):
    for name in ("jobs dead", "log"):
        form = visitor.open(pages[name], width=390).locator("#changelist-search")

        expect(form.get_by_role("button", name="Search")).to_be_visible()
        for control in form.locator(":is(input, select):visible").all():
            box = control.bounding_box()
            assert box["width"] > 60
            assert box["x"] + box["width"] <= 390


@pytest.mark.exhaustive
def test_the_last_part_of_a_job_name_stands_out(visitor, pages):
    page = visitor.open(pages["jobs dead"])

    expect(page.locator("#jobs .pg-name").first).to_have_css("font-weight", "700")
