"""Text from ``format_html()`` that a step returns stays safe, and no other text becomes safe."""

from __future__ import annotations

import json

import pytest
from django.utils.html import conditional_escape, format_html

from django_pgjobs import JobContext
from django_pgjobs.definitions.privacy.encryption import new_key
from django_pgjobs.models.steps import JobStep
from django_pgjobs.operations.privacy.reencryption import reencrypt
from django_pgjobs.testing import advance, run_jobs

pytestmark = pytest.mark.django_db

SAFE = format_html("<b>{}</b>", "&")
TYPED = "<i> \t"


@pytest.mark.parametrize("encrypts", [False, True])
def test_only_safe_text_is_safe_in_every_replay(declare, settings, encrypts):
    keys = [new_key(), new_key()]
    settings.PGJOBS = {"ENCRYPTION_KEYS": keys}
    seen = []

    @declare(encrypt=encrypts)
    def report(context: JobContext):
        title = context.step("title", lambda: SAFE)
        name = context.step("name", lambda: TYPED)
        row = context.step("row", lambda: {"z": (TYPED, SAFE), "a": TYPED})
        seen.append([conditional_escape(text) for text in (title, name, *row["z"], row["a"])])
        context.sleep("pause", 60)

    report.enqueue()
    run_jobs()
    settings.PGJOBS = {"ENCRYPTION_KEYS": keys[::-1]}
    reencrypt()
    settings.PGJOBS = {"ENCRYPTION_KEYS": keys[1:]}
    advance(60)
    run_jobs()

    escaped = "&lt;i&gt; \t"
    assert seen == [[SAFE, escaped, escaped, SAFE, escaped]] * 2


def test_the_stored_result_is_plain_json(declare):
    @declare
    def report(context: JobContext):
        context.step("row", lambda: [TYPED, SAFE])

    report.enqueue()
    run_jobs()

    assert json.loads(JobStep.objects.get().result) == [TYPED, SAFE]
