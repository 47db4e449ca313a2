"""A new cron line is refused if Debian's cron would run it on other days."""

from __future__ import annotations

import re
from datetime import UTC, datetime
from itertools import islice

import pytest
from cronsim import CronSim

from django_pgjobs.cron.timetables import read_timetable
from django_pgjobs.exceptions import InvalidSchedule
from django_pgjobs.models import CronSchedule
from django_pgjobs.operations import put_schedule
from tests.admin.conftest import url
from tests.app.jobs import noop

pytestmark = pytest.mark.django_db

START = datetime(2026, 1, 1, tzinfo=UTC)
AMBIGUOUS = "0 0 */2 * 1"


def times(expression):
    return [slot.at for slot in islice(read_timetable(expression, "UTC").slots(START), 40)]


def put(cron, **options):
    return put_schedule(noop, name="report", cron=cron, **options)


@pytest.fixture
def stored():
    CronSchedule.objects.filter(pk=put("@daily").pk).update(cron_expression=AMBIGUOUS)
    return CronSchedule.objects.get()


@pytest.mark.parametrize(
    ("line", "has_spelling_for_both"),
    [
        (AMBIGUOUS, False),
        ("0 0 */3 * */2", False),
        ("0 0 13 * */2", False),
        ("0 3 1-7 * */7", True),
        ("0 3 15-21 * */7", True),
        ("0 0 */1 * 1", True),
        ("0 0 13 * */1", True),
    ],
)
def test_a_line_is_refused_with_what_to_write_instead(line, has_spelling_for_both):
    with pytest.raises(InvalidSchedule) as refusal:
        put(line)

    assert not CronSchedule.objects.exists()
    either, *both = re.findall("write '(.+?)'", str(refusal.value))
    assert times(put(either).cron_expression) == times(line)
    debian = list(islice(CronSim(line, START), 40))
    assert [times(put(cron).cron_expression) for cron in both] == [debian] * has_spelling_for_both


@pytest.mark.parametrize(
    "line",
    [
        *("0 0 */2 * *", "0 0 ? * */2", "0 0 13 * fri", "0 0 1-31/2 * 1", "0 0 */2 * 1#1"),
        *("0 0 */2 * */1", "0 0 L * 1", "0 22-2 * * * */5", "*/5 */2 1 */3 1", "@every 2d"),
    ],
)
def test_other_lines_are_accepted(line):
    assert times(put(line).cron_expression) == times(line)


def test_a_line_in_code_is_refused(declare):
    with pytest.raises(InvalidSchedule, match="1-31/2"):

        @declare(cron=AMBIGUOUS)
        def report(): ...


def test_a_stored_line_may_be_restated_but_not_changed_to_another(stored):
    restated = put(AMBIGUOUS, priority=5)

    assert (restated.cron_expression, restated.priority) == (AMBIGUOUS, 5)
    # A Saturday with an odd date, and two Mondays.
    assert {3, 5, 12} <= {at.day for at in times(AMBIGUOUS)[:8]}
    with pytest.raises(InvalidSchedule):
        put("0 0 */3 * 1")


@pytest.mark.parametrize(("line", "is_refused"), [(AMBIGUOUS, False), ("0 0 */3 * 1", True)])
def test_the_admin_refuses_only_a_changed_line(admin_client, stored, line, is_refused):
    page = admin_client.post(url("cronschedule", "change", stored.pk), {"cron_expression": line})

    assert ("cron_expression" in page.context["adminform"].form.errors) is is_refused
