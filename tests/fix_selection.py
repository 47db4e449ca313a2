"""Choose the tests of ``make test``, which takes minutes. ``make thorough`` runs all others."""

from __future__ import annotations

import pytest

#: A test with one of these is left out, unless it is marked as essential.
COSTLY = {"slow", "process"}


# Before pytest evaluates -m.
@pytest.hookimpl(tryfirst=True)
def pytest_collection_modifyitems(items: list[pytest.Function]) -> None:
    """Mark the tests of ``make test`` as ``quick``.

    With a database, that is the first case of each, and the cases that are marked as essential.
    """
    seen = set()
    for item in items:
        marks = {mark.name for mark in item.iter_markers()}
        if "thorough" in marks or (marks & COSTLY and "essential" not in marks):
            continue
        function = item.nodeid.partition("[")[0]
        has_database = "django_db" in marks or "django_db_setup" in item.fixturenames
        if not (has_database and function in seen) or _is_essential_case(item):
            item.add_marker("quick")
        seen.add(function)


def _is_essential_case(item: pytest.Function) -> bool:
    case = getattr(item, "callspec", None)
    return case is not None and any(mark.name == "essential" for mark in case.marks)
