"""Which tests ``make test`` runs, and on which settings."""

from __future__ import annotations

import pytest

from django_pgjobs.conf import get_settings
from tests.suite_settings import base_settings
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


def test_assigning_the_setting_keeps_the_recommended_values(settings):
    settings.PGJOBS = {"CONCURRENCY": 3}

    assert get_settings().defaults == base_settings().get("DEFAULTS")
    assert get_settings().concurrency == 3


@pytest.mark.usefixtures("original_settings")
def test_a_test_can_ask_for_the_original_values(settings):
    settings.PGJOBS = {"CONCURRENCY": 3}

    assert get_settings().defaults is None
