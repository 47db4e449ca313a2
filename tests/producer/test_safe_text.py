"""Text from ``format_html()`` arrives safe, and no other text does."""

from __future__ import annotations

from dataclasses import dataclass
from decimal import Decimal

import pytest
from django.template import Context, Engine
from django.utils.html import conditional_escape, format_html
from django.utils.safestring import SafeString, mark_safe
from django.utils.translation import gettext_lazy

from django_pgjobs import JobContext, enqueue_batch, enqueue_many, get_job, operations
from django_pgjobs.definitions.privacy.encryption import (
    new_key,
    stored_arguments,
    upcast_arguments,
)
from django_pgjobs.handler.typed_results import decode_typed, result_data_for_display
from django_pgjobs.mail.delivery import send_email
from django_pgjobs.models import ActiveJob, CompletedJob
from django_pgjobs.operations.actions.cloning import clone
from django_pgjobs.operations.privacy.reencryption import reencrypt
from django_pgjobs.parsing import parse_id
from django_pgjobs.testing import run_jobs
from tests.app.jobs import noop
from tests.app.tasks import task

pytestmark = pytest.mark.django_db

SAFE = format_html("<b>{}</b>", "Tea & cake")
PLAIN = "<b>Tea &amp; cake</b>"


@dataclass
class Notice:
    text: str


@task
def escape(texts, by_key):
    return [conditional_escape(text) for text in (*texts, *by_key.values())]


@pytest.fixture
def seen():
    return []


@pytest.fixture
def notify(declare, seen):
    @declare
    def notify(value, other=None):
        seen.append(value)

    return notify


@pytest.fixture
def _encrypted(settings):
    settings.PGJOBS = {"ENCRYPTION_KEYS": [new_key()], "ENCRYPT": True}


def types_in(value):
    """Return a value with the type of each string and dict key, which ``==`` ignores."""
    if isinstance(value, dict):
        return [(types_in(key), types_in(member)) for key, member in value.items()]
    if isinstance(value, list | tuple | set):
        return type(value)(map(types_in, value))
    return type(value), value


def test_a_job_renders_what_a_direct_call_does(notify, seen):
    page = Engine().from_string("{% for text in texts %}{{ text }}{% endfor %}")

    notify.enqueue([SAFE, PLAIN])
    run_jobs()

    assert page.render(Context({"texts": seen[0]})) == page.render(
        Context({"texts": [SAFE, PLAIN]})
    )


@pytest.mark.parametrize(
    "value",
    [
        SAFE,
        PLAIN,
        {"longest": SAFE, "z": PLAIN, "aa": [Decimal(1), PLAIN, (SAFE, {7: SAFE, "7": PLAIN})]},
        {SAFE, "<i>", mark_safe("no markup")},
        {"$safe": PLAIN},
        {"$encrypted": [PLAIN, SAFE]},
    ],
    ids=["safe", "plain", "nested", "set", "like a tag", "like a ciphertext"],
)
@pytest.mark.parametrize("is_encrypted", [False, True])
def test_each_string_arrives_as_it_was(notify, seen, request, value, is_encrypted):
    if is_encrypted:
        request.getfixturevalue("_encrypted")

    notify.enqueue(value)
    run_jobs()

    assert types_in(seen) == types_in([value])


@pytest.mark.parametrize("is_encrypted", [False, True])
def test_a_task_gets_the_safe_text_that_it_gets_from_django(request, is_encrypted):
    if is_encrypted:
        request.getfixturevalue("_encrypted")
    # JSON makes one key of the last two.
    result = escape.enqueue([SAFE, PLAIN], {"z": SAFE, "a": PLAIN, 7: SAFE, "7": PLAIN})
    by_keyword = escape.enqueue(texts=(PLAIN, SAFE), by_key={})
    run_jobs()
    result.refresh()
    by_keyword.refresh()

    escaped = conditional_escape(PLAIN)
    assert result.return_value == [SAFE, escaped, SAFE, escaped, escaped]
    assert by_keyword.return_value == [escaped, SAFE]
    assert types_in(escape.get_result(result.id).args[0]) == types_in([SAFE, PLAIN])


@task
def render(is_nested):
    return {"longest": SAFE, "z": [PLAIN, "\x00", SAFE]} if is_nested else SAFE


@pytest.mark.parametrize("is_encrypted", [False, True])
def test_a_tasks_return_value_stays_safe_and_is_stored_plain(request, is_encrypted):
    if is_encrypted:
        request.getfixturevalue("_encrypted")
    alone, nested = render.enqueue(False), render.enqueue(True)
    run_jobs()

    assert types_in(render.get_result(alone.id).return_value) == types_in(SAFE)
    read = render.get_result(nested.id).return_value
    assert types_in([read["longest"], read["z"]]) == types_in([SAFE, [PLAIN, "\x00", SAFE]])
    assert is_encrypted or CompletedJob.objects.get(pk=parse_id(alone)).result == PLAIN


@task
def rank():
    return {"longest": SAFE, "z": PLAIN}


def test_a_result_keeps_both_its_order_and_its_safe_text(declare):
    job = declare(name="tests.rank")(rank.func).enqueue()
    result = rank.enqueue()
    run_jobs()

    for read in (job.result, rank.get_result(result.id).return_value):
        assert [(key, type(text)) for key, text in read.items()] == [
            ("longest", type(SAFE)),
            ("z", str),
        ]


@pytest.mark.parametrize("is_encrypted", [False, True])
def test_text_beside_an_object_stays_safe(declare, seen, request, is_encrypted):
    if is_encrypted:
        request.getfixturevalue("_encrypted")

    @declare
    def post(parts: dict[str, Notice | list[str]]) -> tuple[str, Notice, str]:
        seen.extend([parts["notice"].text, *parts["lines"]])
        return PLAIN, Notice(SAFE), SAFE

    handle = post.enqueue({"notice": Notice(SAFE), "lines": [PLAIN, SAFE]})
    run_jobs()

    first, notice, last = get_job(handle.id).result
    assert types_in(seen) == types_in([first, notice.text, last]) == types_in([PLAIN, PLAIN, SAFE])


def test_an_argument_in_a_file_stays_safe(notify, seen, settings):
    memory = {"BACKEND": "django.core.files.storage.InMemoryStorage"}
    settings.STORAGES = {**settings.STORAGES, "jobs": memory}
    settings.PGJOBS = {"PAYLOAD_STORAGE": "jobs"}
    value = [PLAIN * 10_000, SAFE]

    notify.enqueue(value)
    assert list(ActiveJob.objects.get().payload["value"]) == ["$file"]
    run_jobs()

    assert types_in(seen) == types_in([value])


def test_lazy_text_is_safe_only_if_it_was_marked(notify, seen):
    notify.enqueue([mark_safe(gettext_lazy("<b>")), gettext_lazy("<b>")])  # noqa: S308
    run_jobs()

    assert list(map(type, seen[0])) == [SafeString, str]


def test_the_payload_and_the_key_are_those_of_plain_text(declare):
    job = declare(unique_by="text")(show)

    safe, plain = job.prepare(SAFE).row, job.prepare(PLAIN).row

    assert (safe.payload, safe.idempotency_key) == (plain.payload, plain.idempotency_key)
    assert plain.meta is None


def show(text):
    """Stand in for a handler."""


def test_what_pages_and_filters_read_is_plain(notify):
    notify.enqueue(SAFE)

    row = ActiveJob.objects.get(payload__value=PLAIN)

    assert type(stored_arguments(row)["value"]) is type(upcast_arguments(row)["value"]) is str


def test_dict_keys_and_the_fields_of_objects_arrive_plain(declare, seen):
    @declare
    def post(notice: Notice, counts: dict[str, int], footer: str):
        seen.extend([notice.text, *counts, footer])

    post.enqueue(Notice(SAFE), {SAFE: 1}, SAFE)
    run_jobs()

    assert list(map(type, seen)) == [str, str, SafeString]


@pytest.mark.parametrize("edited", ["<script>", [], {"a": "<script>"}], ids=str)
def test_text_that_sql_or_an_old_release_puts_in_its_place_is_plain(notify, seen, edited):
    notify.enqueue(SAFE)

    ActiveJob.objects.update(payload={"value": edited})
    run_jobs()

    assert types_in(seen) == types_in([edited])


@pytest.mark.usefixtures("_encrypted")
def test_meta_is_no_means_to_guess_an_encrypted_argument(notify):
    assert notify.prepare(SAFE).row.meta != notify.prepare(SAFE).row.meta


@pytest.mark.usefixtures("_encrypted")
def test_a_callback_that_is_encrypted_again_for_its_tenant_stays_safe(notify, seen):
    enqueue_batch([noop.using(tenant=7).prepare()], always=notify.prepare(SAFE))
    run_jobs()

    assert types_in(seen) == types_in([SAFE])


@pytest.mark.parametrize(
    ("entered", "kind"),
    [(None, SafeString), ({"value": PLAIN, "other": 1}, SafeString), ({"value": "<i>"}, str)],
    ids=["unchanged", "another argument edited", "edited"],
)
def test_a_clone_keeps_the_safe_text_that_was_not_edited(notify, seen, entered, kind):
    original = notify.enqueue(SAFE)
    run_jobs()

    clone(None, original.id, entered)
    run_jobs()

    assert list(map(type, seen)) == [SafeString, kind]


@pytest.mark.parametrize("was_encrypted", [False, True])
def test_reencrypted_text_stays_safe(notify, seen, settings, was_encrypted):
    old, new = new_key(), new_key()
    settings.PGJOBS = {"ENCRYPTION_KEYS": [old], "ENCRYPT": was_encrypted}
    notify.enqueue([PLAIN, SAFE])
    before = ActiveJob.objects.get().payload

    settings.PGJOBS = {"ENCRYPTION_KEYS": [new, old], "ENCRYPT": True}
    reencrypt()
    assert ActiveJob.objects.get().payload != before
    run_jobs()

    assert types_in(seen) == types_in([[PLAIN, SAFE]])


@pytest.mark.usefixtures("_encrypted")
def test_a_renamed_job_keeps_its_safe_text(declare, notify, seen):
    @declare
    def former(value):
        raise AssertionError

    operations.move(former.enqueue(SAFE).id, job=notify)
    run_jobs()

    assert types_in(seen) == types_in([SAFE])


@pytest.mark.parametrize(("first", "later"), [(SAFE, PLAIN), (PLAIN, SAFE)], ids=["plain", "safe"])
@pytest.mark.parametrize("is_bulk", [False, True])
def test_replaced_arguments_are_as_safe_as_the_later_ones(notify, seen, first, later, is_bulk):
    keyed = notify.using(unique_key="notice", replace=True)

    if is_bulk:
        enqueue_many([keyed.prepare(first), keyed.prepare(later)])
    else:
        keyed.enqueue(first)
        keyed.enqueue(later)
    run_jobs()

    assert types_in(seen) == types_in([later])


def test_a_hook_gets_the_safe_text_of_its_job(declare, seen):
    @declare
    def apologize(*, value):
        seen.append(value)

    @declare(on_failure=apologize, max_attempts=1)
    def notify(*, value, other):
        raise ValueError

    notify.enqueue(value=[PLAIN, SAFE], other=SAFE)
    run_jobs(raise_errors=False)

    assert types_in(seen) == types_in([[PLAIN, SAFE]])


@pytest.mark.parametrize(
    "value",
    [SAFE, {"a": PLAIN, "b": (SAFE, "\x00")}, {"$notes": {"@safe": [0]}, "$value": PLAIN}],
    ids=["safe", "nested with NUL", "like a note"],
)
@pytest.mark.parametrize("is_encrypted", [False, True])
def test_each_string_of_a_result_is_read_as_it_was(declare, seen, request, value, is_encrypted):
    if is_encrypted:
        request.getfixturevalue("_encrypted")

    @declare
    def render():
        return value

    @declare
    def publish(context: JobContext):
        seen.append(context.parents[0].result)

    @declare
    def workflow(context: JobContext, job_id):
        seen.append(context.wait_for_job("rendered", job_id).result)

    handle = render.enqueue()
    publish.using(after=handle).enqueue()
    workflow.enqueue(handle.id)
    run_jobs()

    assert types_in([get_job(handle.id).result, *seen]) == types_in([value] * 3)


def test_pages_and_old_releases_read_a_result_as_plain_text(declare):
    @declare
    def render():
        return SAFE

    render.enqueue()
    run_jobs()

    stored = CompletedJob.objects.get().result
    read = [result_data_for_display(stored), decode_typed(stored).data]
    assert types_in(read) == types_in([PLAIN] * 2)


def test_a_result_with_an_object_in_its_annotation_is_plain(declare):
    @declare
    def render() -> Notice | str:
        return SAFE

    render.enqueue()
    run_jobs()

    assert CompletedJob.objects.get().result == PLAIN


def test_an_email_has_no_marks_that_would_outlive_its_content():
    prepared = send_email.prepare(
        recipients=["ann@example.com"], senders=[], message_id="1", mailer=None, content=SAFE
    )

    assert prepared.row.meta is None
