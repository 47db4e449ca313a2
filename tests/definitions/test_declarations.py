"""A job that was enqueued without its code gets the options that the code declares."""

from __future__ import annotations

from types import SimpleNamespace

import pytest

from django_pgjobs.definitions.declarations import apply_declared_single_attempt, list_declarations


@pytest.fixture
def definition(declare, settings):
    settings.PGJOBS = {"DEFAULT_QUEUE": "usual", "DEFAULT_MAX_ATTEMPTS": 1}

    @declare(group_by="account", unique_by=[], unique_for="2 days")
    def pay(account=7): ...

    return pay.definition


def test_a_declaration_has_the_defaults_of_the_settings_and_of_the_handler(definition):
    (row,) = list_declarations([definition])

    assert (row.queue_name, row.max_attempts) == ("usual", 1)
    assert (row.key_defaults, row.unique_for) == ('{"account": 7}', "172800.000000 s")


@pytest.mark.parametrize(
    ("meta", "attempts"),
    [
        ('{"provisional_attempts": true}', (1, 1)),
        ('{"data": {"provisional_attempts": true}}', (2, 3)),
    ],
)
def test_only_provisional_attempts_are_reduced_to_one(definition, meta, attempts):
    job = SimpleNamespace(meta=meta, attempt=2, max_attempts=3)

    apply_declared_single_attempt(job, definition)

    assert (job.attempt, job.max_attempts) == attempts
