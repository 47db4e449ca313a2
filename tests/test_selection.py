"""Which tests ``make test`` runs, and on which settings."""

from __future__ import annotations

import pytest

from django_pgjobs.conf import get_settings
from tests.fix_selection import CORE, FEATURES, TESTS
from tests.suite_settings import base_settings


@pytest.mark.django_db
@pytest.mark.parametrize(
    "is_quick",
    [
        pytest.param(True, id="first"),
        pytest.param(True, id="further"),
        pytest.param(False, id="slow", marks=pytest.mark.slow),
        pytest.param(True, id="essential", marks=[pytest.mark.slow, pytest.mark.essential]),
        pytest.param(False, id="exhaustive", marks=pytest.mark.exhaustive),
    ],
)
def test_every_case_is_quick_unless_it_is_costly(is_quick, request):
    assert bool(request.node.get_closest_marker("quick")) is is_quick


def test_every_listed_path_exists():
    assert [pattern for pattern in (*CORE, *FEATURES) if not any(TESTS.glob(pattern))] == []


def test_assigning_the_setting_keeps_the_recommended_values(settings):
    settings.PGJOBS = {"CONCURRENCY": 3}

    assert get_settings().defaults == base_settings().get("DEFAULTS")
    assert get_settings().concurrency == 3


@pytest.mark.usefixtures("original_settings")
def test_a_test_can_ask_for_the_original_values(settings):
    settings.PGJOBS = {"CONCURRENCY": 3}

    assert get_settings().defaults is None
