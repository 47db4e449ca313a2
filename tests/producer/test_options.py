"""Enqueue options, and the handling of times."""

from __future__ import annotations

from datetime import UTC, date, datetime, timedelta, timezone

import pytest
from django.contrib.auth.models import Group
from django.utils.timezone import override
from django.utils.translation import gettext_lazy

from django_pgjobs import Batch
from django_pgjobs.exceptions import InvalidOption
from django_pgjobs.producer.options import (
    MAX_PARENTS,
    EnqueueOptions,
    to_aware_utc,
    to_model_datetime,
)
from tests.app.jobs import noop

NOON = datetime(2026, 7, 1, 12)
TEXT_LIMITS = " .* 255 bytes.*NUL.* "


def options(**changes):
    return EnqueueOptions().changed(**changes)


@pytest.mark.parametrize(
    "changes",
    [
        {},
        {"queue": "mail", "priority": -1, "max_attempts": 1},
        {"delay": timedelta(0)},
        {"delay": timedelta(days=36_525)},
        {"at": NOON.replace(tzinfo=UTC)},
        {"at": NOON},
        {"expires": timedelta(microseconds=1)},
        {"expires": NOON.replace(tzinfo=timezone(timedelta(hours=9)))},
        {"delay": timedelta(1), "expires": timedelta(1)},
        {"tenant": 1 - 2**63},
        {"tenant": 2**63 - 1},
        {"unique_key": "é" * 127},
        {"tags": ["a", "b"]},
        {"tags": {"only"}},
        {"tags": ()},
        {"after": range(1, MAX_PARENTS + 1)},
        {"replace": True, "if_missing": "enqueue", "if_started": "enqueue"},
    ],
    ids=str,
)
def test_an_option_within_its_bounds_is_accepted(changes):
    assert options(**changes) is not None


@pytest.mark.parametrize(
    ("changes", "pattern"),
    [
        ({"delay": timedelta(1), "at": NOON}, r"\bdelay\b.*\bat\b.*both"),
        ({"delay": timedelta(days=36526)}, "^delay .* 36525 .*days=36526"),
        ({"delay": timedelta.max}, "^delay .* 36525 .*days=999999999"),
        ({"delay": True}, "^delay: True"),
        ({"at": "noon"}, "^at: 'noon'"),
        ({"at": date(2026, 7, 1)}, r"^at .*datetime.*date\(2026, 7, 1\)"),
        ({"at": datetime.min}, r"^at .* 1900 .* 9800.* 0001-01-01"),
        ({"at": datetime.max.replace(tzinfo=UTC)}, r"^at .* 1900 .* 9800.* 9999-12-31"),
        ({"expires": timedelta(0)}, r"^expires .* 36525 .*timedelta\(0\)"),
        ({"expires": timedelta.max}, "^expires .* 36525 .*days=999999999"),
        ({"expires": "1:30"}, "^expires: '1:30'"),
        ({"expires": datetime.max}, r"^expires .* 1900 .* 9800.* 9999-12-31"),
        ({"tenant": 2**63}, f"^tenant .* 63 .* {2**63}"),
        ({"tenant": -(2**63)}, f"^tenant .* 63 .* -{2**63}"),
        ({"tenant": "7"}, "^tenant .* 63 .*'7'"),
        ({"tenant": True}, "^tenant .* 63 .*True"),
        ({"tenant": 1.0}, r"^tenant .* 63 .* 1\.0"),
        ({"unique_key": ""}, f"^unique_key{TEXT_LIMITS}''"),
        ({"unique_key": "k" * 256}, f"^unique_key{TEXT_LIMITS}'kkk"),
        ({"unique_key": "é" * 128}, f"^unique_key{TEXT_LIMITS}'éé"),
        ({"unique_key": "a\x00"}, rf"^unique_key{TEXT_LIMITS}'a\\x00'"),
        ({"unique_key": "\ud800"}, rf"^unique_key{TEXT_LIMITS}'\\ud800'"),
        ({"unique_key": 7}, rf"^unique_key{TEXT_LIMITS}7\b"),
        ({"tags": "mail"}, "^tags .*list.*'mail'"),
        ({"tags": 7}, r"^tags .*list.* 7\b"),
        ({"tags": None}, "^tags .*list.*None"),
        ({"tags": ["a", 7]}, rf"\btag{TEXT_LIMITS}7\b"),
        ({"tags": [""]}, rf"\btag{TEXT_LIMITS}''"),
        ({"tags": ["\x00"]}, rf"\btag{TEXT_LIMITS}'\\x00'"),
        ({"tags": ["t" * 256]}, rf"\btag{TEXT_LIMITS}'ttt"),
        ({"queue": "two words"}, "^queue .* 63 .*'two words'"),
        ({"queue": "q" * 10_000}, "^queue .* 63 .*'qqq"),
        ({"priority": 40_000}, "^priority .* -32767 .* 32767.* 40000"),
        ({"max_attempts": 0}, r"^max_attempts .* 10000\b.* 0\b"),
        ({"after": 0}, r"^after .* 0\b"),
        ({"after_ended": "7"}, "^after_ended .*'7'"),
        ({"after": 7, "after_failed": [7]}, "only one of after"),
        ({"after": True}, "^after .*True"),
        ({"after": 2**63}, f"^after .* {2**63}"),
        ({"after": ""}, "^after .*''"),
        ({"after": range(1, MAX_PARENTS + 1), "after_ended": 10**6}, "at most 1,000"),
        ({"after_ended": 7, "replace": True}, "^replace"),
        ({"after_failed": 7, "replace": True}, "^replace"),
        ({"delay": 0, "at": NOON}, "both"),
        ({"group": ""}, f"^group{TEXT_LIMITS}''"),
        ({"group": "g" * 256}, f"^group{TEXT_LIMITS}'ggg"),
        ({"tags": gettext_lazy("lazy")}, "^tags .*list"),
        ({"meta": []}, "^meta .*dict"),
        ({"batch": 0}, r"^batch .* 0\b"),
        ({"batch": True}, "^batch .*True"),
        ({"dealy": timedelta(1)}, r"using\(\).*'dealy'.*'delay'"),
        ({"zzz": 1}, r"using\(\).*'zzz'.*queue, priority, max_attempts, delay"),
    ],
    ids=lambda value: ascii(value)[:40] if isinstance(value, dict) else "",
)
def test_an_invalid_option_is_rejected(changes, pattern):
    with pytest.raises(InvalidOption, match=pattern):
        options(**changes)


def test_earlier_options_are_kept():
    chosen = options(tenant=7, tags=["a"]).changed(priority=3)

    assert (chosen.tenant, chosen.tags, chosen.priority) == (7, ("a",), 3)


def test_a_delay_can_be_replaced_with_at():
    chosen = options(delay=timedelta(1)).changed(delay=None, at=NOON)

    assert (chosen.delay, chosen.at) == (None, NOON)


def test_an_aware_datetime_is_that_instant():
    value = NOON.replace(tzinfo=timezone(timedelta(hours=5)))

    assert (to_aware_utc(value), to_aware_utc(value).utcoffset()) == (value, timedelta(0))


def test_a_naive_datetime_is_warned_about_where_time_zones_are_used(settings):
    settings.USE_TZ = True
    settings.TIME_ZONE = "Europe/Berlin"

    with pytest.warns(RuntimeWarning) as warned:
        value = to_aware_utc(NOON)

    assert value == datetime(2026, 7, 1, 10, tzinfo=UTC)
    assert repr(NOON) in str(warned[0].message)


def test_a_naive_datetime_is_accepted_without_time_zone_support(settings):
    settings.USE_TZ = False
    settings.TIME_ZONE = "Europe/Berlin"

    assert to_aware_utc(NOON) == datetime(2026, 7, 1, 10, tzinfo=UTC)


@pytest.mark.parametrize("delay", [timedelta(hours=-1), -0.5, "-5 min"])
def test_a_negative_delay_is_no_delay(delay):
    assert EnqueueOptions().changed(delay=delay).delay == timedelta(0)


@pytest.mark.parametrize("given", [NOON, "2026-07-01 12:00"], ids=repr)
def test_a_local_time_is_in_the_default_time_zone_not_the_active_one(settings, given):
    settings.USE_TZ = False
    settings.TIME_ZONE = "Europe/Berlin"

    with override("Asia/Tokyo"):
        row = noop.using(at=given, expires=given).prepare().row
        assert to_model_datetime(row.scheduled_at) == NOON

    assert row.scheduled_at == row.expires_at == datetime(2026, 7, 1, 10, tzinfo=UTC)


@pytest.mark.parametrize("text", ["2030-07-01", "1 July 2030", "in 2 hours", "Tomorrow", "now"])
def test_an_expiry_may_be_a_time_as_text(text):
    assert isinstance(options(expires=text).expires, datetime)


@pytest.mark.parametrize("value", [3600, 3600.0, "3600 s", "60 min 0 s"], ids=repr)
def test_an_expiry_may_be_a_duration_as_text_or_seconds(value):
    assert options(expires=value).expires == timedelta(hours=1)


def test_a_tenant_may_be_a_model_instance():
    assert options(tenant=Group(pk=7)).tenant == 7


def test_a_tag_may_be_lazy_text():
    assert [type(tag) for tag in options(tags=[gettext_lazy("urgent")]).tags] == [str]


def test_a_parent_that_is_given_twice_counts_once():
    parents = options(after=[1, Batch(2), 1]).dependencies

    assert [(one.parent_id, one.is_batch) for one in parents] == [(1, False), (2, True)]
