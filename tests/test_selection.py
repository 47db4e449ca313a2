"""Which tests ``make test`` runs, and on which settings."""

from __future__ import annotations

from argparse import ArgumentTypeError
from types import SimpleNamespace

import pytest

from django_pgjobs.conf import get_settings
from tests.fixtures.selection import choose_part, parse_part
from tests.fixtures.timing import seconds_by_folder
from tests.tiers import sample, tier_of


def test_a_test_without_a_marker_is_standard(request):
    assert tier_of(request.node) == "standard"


@pytest.mark.slow
class TestTheNearestMarkerWins:
    def test_of_a_class(self, request):
        assert tier_of(request.node) == "slow"

    @pytest.mark.quick
    @pytest.mark.parametrize("tier", ["quick", pytest.param("slow", marks=pytest.mark.slow)])
    def test_of_a_function_or_case(self, tier, request):
        assert tier_of(request.node) == tier
        assert tier in request.config.option.tiers


def test_a_sample_leaves_all_but_the_first_case_to_the_exhaustive_tier():
    first, *others = sample([(1, 2), (3, 4), pytest.param(5, 6, id="named")])

    assert first == (1, 2)
    assert [(case.values, case.id) for case in others] == [((3, 4), None), ((5, 6), "named")]
    assert [case.marks[-1].name for case in others] == ["exhaustive"] * 2


def test_each_test_is_in_exactly_one_part_and_a_tests_cases_are_spread():
    ids = [f"tests/test_{file}.py::test_a[{case}]" for file in "ab" for case in range(12)]

    parts = [choose_part(reversed(ids), parse_part(f"{number}/6")) for number in range(1, 7)]

    assert sorted(test_id for part in parts for test_id in part) == sorted(ids)
    assert [sum("test_a.py" in test_id for test_id in part) for part in parts] == [2] * 6
    assert choose_part(ids, (1, 6)) == parts[0]


@pytest.mark.parametrize("text", ["0/6", "7/6", "2", "two/6"])
def test_a_part_that_does_not_exist_is_refused(text):
    with pytest.raises(ArgumentTypeError, match=text):
        parse_part(text)


def test_time_is_added_up_by_top_level_folder():
    durations = {
        "tests/mail/test_a.py::test_a[a/b]": 1,
        "tests/mail/smtp/test_b.py::test_b": 2,
        "tests/test_c.py::test_c": 4,
    }
    reports = [SimpleNamespace(nodeid=name, duration=one) for name, one in durations.items()]

    assert seconds_by_folder(reports) == {"tests/mail": 3, "tests": 4}


def test_assigning_the_setting_keeps_the_base_settings(settings):
    settings.PGJOBS = {"CONCURRENCY": 3}

    assert get_settings().follow_memory_limit is False
    assert get_settings().concurrency == 3
