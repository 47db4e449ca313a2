"""The tiers of the tests. CONTRIBUTING.md says which to choose, and where each one runs."""

from __future__ import annotations

import pytest

TIERS = ("quick", "standard", "slow", "exhaustive")

_Case = type(pytest.param())


def tier_of(item):
    """Return the tier that the nearest marker names: of the case, function, class or module."""
    for node in reversed(item.listchain()):
        # A case's own markers come after those of its function.
        for marker in reversed(node.own_markers):
            if marker.name in TIERS:
                return marker.name
    return "standard"


def sample(cases):
    """Return the cases of a test, with all but the first in the exhaustive tier."""
    first, *others = cases
    return [first, *map(_exhaustive, others)]


def _exhaustive(case):
    if isinstance(case, _Case):
        return pytest.param(*case.values, id=case.id, marks=[*case.marks, pytest.mark.exhaustive])
    values = case if isinstance(case, tuple) else [case]
    return pytest.param(*values, marks=pytest.mark.exhaustive)
