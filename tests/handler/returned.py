"""Objects that handlers return, and a job whose return annotation can change."""

from __future__ import annotations

from dataclasses import dataclass
from enum import Enum

import pytest
from django.db.models import TextChoices

from django_pgjobs.definitions.registry import registry
from django_pgjobs.testing import run_jobs


class Size(Enum):
    LARGE = "large"


class Plan(TextChoices):
    FREE = "free"


@dataclass
class Line:
    name: str
    size: Size


LINE = Line("ann@example.com", Size.LARGE)
DATA = {"name": "ann@example.com", "size": "large"}


@pytest.fixture
def returning(declare):
    """Declare the job again with another return annotation, as a deploy does."""

    def returning(annotation, value=None, **options):
        def handler():
            return value

        handler.__annotations__ = {"return": annotation}
        registry._definitions.pop("tests.returning", None)
        return declare(name="tests.returning", **options)(handler)

    return returning


def finished(job):
    handle = job.enqueue()
    run_jobs()
    return handle
