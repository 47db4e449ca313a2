"""Secrets in arguments and in the errors of steps are hidden from display."""

from __future__ import annotations

import pytest

from django_pgjobs.arguments.codec import Typed
from django_pgjobs.arguments.task_arguments import positional_names
from django_pgjobs.definitions.privacy.masking import (
    REDACTED,
    mask,
    mask_arguments,
    mask_positional,
    mask_text,
)
from django_pgjobs.handler.steps.error_objects import redact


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


SECRET_TEXTS = [
    *("rk_live_x", "sk_test_x", "sk-proj-x", "sk-ant-x", "whsec_x", "github_pat_x", "glpat-x"),
    *(start + "X" * 35 for start in ("SG.", "ASIA", "AIza", "npm_", "pypi-", "Basic ")),
    *(f"gh{kind}_{'x' * 20}" for kind in "opsru"),
    *(f"xox{kind}-1" for kind in "abeoprs"),
    *(
        "redis://:x@cache",
        "/a?token=x",
        "/a?b=1&api_key=x",
        "/a#id_token=x",
        "/a?b&amp;signature=x",
    ),
    f"/reset/MQ/abc123-{'f' * 32}/",
]

SECRET_NAMES = [
    *("credential", "privatekey", "secretkey", "accesskey"),
    *(f"{kind}token" for kind in ("access", "api", "auth", "bearer", "refresh", "secret")),
    *("sshPassphrase", "myApiKey", "myPrivateKey", "mySecretKey", "myAccessKey", "idToken"),
]


def test_a_secret_is_known_by_its_form():
    assert [text for text in SECRET_TEXTS if mask(text) != REDACTED] == []
    assert [text for text in SECRET_TEXTS if REDACTED not in mask_text(f"Got {text}")] == []


def test_a_secret_is_known_by_its_name():
    assert mask(dict.fromkeys(SECRET_NAMES, "x")) == dict.fromkeys(SECRET_NAMES, REDACTED)


def test_every_secret_in_a_text_is_masked_including_an_unfinished_key():
    text = "token: a b\nok\n-----BEGIN PRIVATE KEY-----\nabc"

    assert mask_text(text) == f"token: {REDACTED}\nok\n{REDACTED}"


def test_a_positional_argument_is_masked_by_the_name_of_its_parameter():
    def login(user, /, password, *credentials, token): ...

    masked = mask_positional(["ada", "hunter2", "a", "b"], positional_names(login))

    assert masked == ["ada", REDACTED, "a", "b"]


def test_the_keyword_arguments_of_a_task_are_masked_too():
    masked = mask_arguments("tests.noop", {"args": [], "kwargs": {"password": "hunter2"}})

    assert masked == {"args": [], "kwargs": {"password": REDACTED}}
