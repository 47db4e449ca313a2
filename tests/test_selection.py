"""Which cases ``make test`` runs."""

from __future__ import annotations

import pytest


@pytest.mark.django_db
@pytest.mark.parametrize(
    "is_quick",
    [
        pytest.param(True, id="first"),
        pytest.param(False, id="further"),
        pytest.param(True, id="essential", marks=pytest.mark.essential),
    ],
)
def test_a_further_case_is_quick_only_if_it_is_essential(is_quick, request):
    assert bool(request.node.get_closest_marker("quick")) is is_quick
