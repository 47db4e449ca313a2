"""Secrets in arguments and in the errors of steps are hidden from display."""

from __future__ import annotations

import pytest

from django_pgjobs.definitions.arguments.codec import Typed
from django_pgjobs.definitions.arguments.masking import REDACTED, mask, mask_arguments
from django_pgjobs.definitions.steps.unrecorded import redact


@pytest.mark.parametrize("kind", [list, tuple, set, frozenset, Typed])
def test_the_name_of_a_collection_applies_to_its_items(kind):
    masked = mask({"password": kind(["hunter2"]), "user": kind(["ada"])})

    assert masked == {"password": kind([REDACTED]), "user": kind(["ada"])}


@pytest.mark.parametrize("kind", [list, tuple])
def test_a_recorded_error_hides_the_items_of_a_secret(kind):
    assert redact({"password": kind(["hunter2"])}) == {"password": kind([REDACTED])}


def test_an_omitted_argument_is_not_shown_as_redacted(declare):
    @declare(redact=["iban", "note"])
    def pay(iban, note=""): ...

    assert mask_arguments(pay.name, {"iban": "DE02"}) == {"iban": REDACTED}
