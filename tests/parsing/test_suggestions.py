"""Suggestions for misspelled names, and for the option names of other queues."""

from __future__ import annotations

import pytest

from django_pgjobs.parsing.suggestions import find_misspelled, nearest


def test_the_options_of_other_queues_lead_to_ours():
    ours = {"countdown": "delay", "eta": "at", "run_after": "at", "headers": "meta"}
    ours |= {"dont_autoretry_for": "discard_on", "rate_limit": "limits"}
    ours |= {"time_limit": "timeout", "soft_time_limit": "timeout"}

    assert {name: nearest(name, ours.values()) for name in ours} == ours
    assert nearest("countdown", ["queue"]) is None


@pytest.mark.parametrize("find", [nearest, find_misspelled])
def test_a_suggestion_ignores_case_and_keeps_the_known_spelling(find):
    assert find("APROVAL", ["other", "APPROVal"]) == "APPROVal"


@pytest.mark.parametrize("name", ["approval-1", "approval-2", "removal-1"])
def test_a_known_or_distinct_name_is_no_typo(name):
    assert find_misspelled(name, ["approval-1"]) is None
