"""Commands read standard input with any byte order mark and line end."""

from __future__ import annotations

import io

import pytest
from django.core.management import CommandError

from django_pgjobs.models import ActiveJob
from django_pgjobs.testing import enqueued, run_jobs
from tests.app.jobs import collect
from tests.management.calls import answer, run

pytestmark = pytest.mark.django_db


@pytest.fixture
def pipe(monkeypatch):
    def pipe(text, encoding="utf-8"):
        stream = io.TextIOWrapper(io.BytesIO(text.encode(encoding)), "utf-8", newline="\n")
        monkeypatch.setattr("sys.stdin", stream)

    return pipe


@pytest.mark.parametrize(
    ("encoding", "end"),
    [("utf-8", "\r\n"), ("utf-8", "\r"), ("utf-16-le", "\r\n"), ("utf-32-le", "\n\ufeff")],
)
def test_everyone_on_a_list_is_erased_and_other_lines_are_reported(pipe, capsys, encoding, end):
    collect.enqueue(to="zoë@example.com")
    run_jobs()
    collect.enqueue(to="bob@example.com")
    pipe(end.join(["\ufeffzoë@example.com", "", "eve@example.com", "bob@example.com"]), encoding)

    assert answer("pgjobs_erase", "--text=-")["jobs"] == 2

    warning = capsys.readouterr().err
    assert warning.endswith(": 3.\n")
    assert "eve@" not in warning


@pytest.mark.parametrize("text", ["a=1\rb=x\u2028y\r", '{"a": 1,\r\n"b": "x\u2028y"}'])
def test_arguments_may_follow_a_mark(pipe, text):
    pipe(text, "utf-8-sig")

    run("pgjobs_enqueue", collect.name, "-")

    assert enqueued(collect) == [{"a": 1, "b": "x\u2028y"}]


def test_a_confirmation_may_follow_a_mark(pipe):
    collect.enqueue()
    pipe("yes\r\n", "utf-8-sig")

    run("pgjobs_purge", "--status=pending", "--job", collect.name)

    assert not ActiveJob.objects.exists()


@pytest.mark.parametrize(
    ("text", "message"), [("bob@x\nzoë@x", "utf-8"), ("bob@x\nx", "Line 2"), ("\n", "no text")]
)
def test_a_faulty_list_erases_nobody(pipe, text, message):
    collect.enqueue(to="bob@x")
    pipe(text, "latin-1")

    with pytest.raises(CommandError, match=message):
        run("pgjobs_erase", "--text=-")

    assert ActiveJob.objects.exists()
