from __future__ import annotations

import pytest

from django_pgjobs.definitions.registry import registry


@pytest.fixture
def seen():
    return []


@pytest.fixture
def annotated(declare, seen):
    """Declare the job again with another annotation, as a deploy does."""

    def annotated(annotation, *, failures=0, **options):
        errors = [ConnectionError] * failures

        def handler(value):
            seen.append(value)
            if errors:
                raise errors.pop()

        handler.__annotations__ = {"value": annotation}
        registry._definitions.pop("tests.one", None)
        return declare(name="tests.one", **options)(handler)

    return annotated
