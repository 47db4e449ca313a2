"""The verdict of the soak test."""

from __future__ import annotations

import pytest

from tests.soak.growth import ALLOWED, find_growth


@pytest.mark.parametrize("name", ALLOWED)
@pytest.mark.parametrize(
    ("curve", "grows"),
    [([1, 2, 3, 4, 5, 6], True), ([1, 5, 9, 9, 9, 9], False), ([1, 1, 1, 1, 1, 9], False)],
    ids=["leak", "cache", "peak"],
)
def test_only_lasting_growth_fails(name, curve, grows):
    samples = [ALLOWED | {name: factor * ALLOWED[name]} for factor in curve]

    assert list(find_growth(samples)) == ([name] if grows else [])
