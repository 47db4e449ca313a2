"""A workflow that stores a secret, and an error for steps to raise."""

from __future__ import annotations

import pytest

from django_pgjobs import JobContext
from django_pgjobs.models.steps import JobMessage, JobStep
from tests.app.jobs import Broken

SECRET = "jane@example.com"


class Declined(Exception):
    def __init__(self, *, code):
        super().__init__(f"declined: {code}")
        self.code = code


def stored() -> str:
    return str([*JobStep.objects.values_list(), *JobMessage.objects.values_list()])


@pytest.fixture
def calls():
    return []


@pytest.fixture
def flow(declare, calls):
    def flow(**options):
        @declare(name="tests.flow", **options)
        def handler(context: JobContext, number: int = 0) -> list:
            context.write("text")
            first = context.step("first", lambda: calls.append("first") or SECRET)
            answer = context.receive("answer", timeout="1 day")
            context.step("last", lambda: calls.append("last"))
            if answer.value == "fail":
                raise Broken
            return [len(first), number]

        return handler

    return flow
