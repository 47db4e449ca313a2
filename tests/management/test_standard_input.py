"""Commands read standard input as people save and type it."""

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

    assert answer("pgjobs_erase", "--text=-", f"--encoding={encoding}")["jobs"] == 2

    warning = capsys.readouterr().err
    assert warning.endswith(": 3.\n")
    assert "eve@" not in warning


@pytest.mark.parametrize("text", ["a=1\rb=x\u2028y\r", '{"a": 1,\r\n"b": "x\u2028y"}'])
def test_arguments_may_follow_a_mark(pipe, text):
    pipe(text, "utf-8-sig")

    run("pgjobs_enqueue", collect.name, "-")

    assert enqueued(collect) == [{"a": 1, "b": "x\u2028y"}]


@pytest.mark.parametrize(
    ("value", "encoding"),
    [
        ("Renée Sørensen", "cp1252"),
        ("Renée Sørensen", "utf-16"),
        ("Łukasz Żółć", "windows-1250"),
        ("RENÉ’S", "cp1252"),
        ("°", "utf-8"),
        ("MüllerJosé", "utf-8"),
        ("Zoë charset=windows-1252", "utf-8"),
    ],
)
def test_the_encoding_is_utf_8_unless_an_option_names_it(pipe, value, encoding):
    pipe(f"a=1\nname={value}", encoding)
    options = [] if encoding == "utf-8" else [f"--encoding={encoding}"]

    run("pgjobs_enqueue", collect.name, "-", *options)

    assert enqueued(collect) == [{"a": 1, "name": value}]


@pytest.mark.parametrize(
    ("line", "value"),
    [
        ('name="Ann Lee"', "Ann Lee"),
        ("  name = 'Order #12'  # For Ann.", "Order #12"),
        ("name=Ann O'Brien  ", "Ann O'Brien"),
        ('name=" 7 "', " 7 "),
        ('name="7"', "7"),
        ("name=#fff", "#fff"),
        ("name=${HOME}", "${HOME}"),
        (r'name="${HOME} \\host\new\"', "${HOME} \\\\host\\new\\"),
        ('name="<a href="/sale">"', '<a href="/sale">'),
        ("name='it''s'", "it''s"),
    ],
)
def test_quotes_and_comments_are_no_part_of_a_value(pipe, declare, line, value):
    @declare
    def greet(*, name: str | int, seats: int): ...

    pipe(f'# Arguments\nseats="2"\n{line}\n')

    run("pgjobs_enqueue", greet.name, "-")

    assert enqueued(greet) == [{"name": value, "seats": 2}]


@pytest.mark.parametrize(
    "value",
    [
        "Order #12",
        " # None yet.",
        '"Order',
        '"Order" 12',
        '"Order",',
        '"Order"#1',
        '"Order" # "a"',
    ],
)
def test_an_ambiguous_line_is_refused_without_quoting_it(pipe, value):
    pipe(f"a=1\nnote={value}")

    with pytest.raises(CommandError, match="Line 2") as caught:
        run("pgjobs_enqueue", collect.name, "-")

    assert "Order" not in str(caught.value)
    assert not ActiveJob.objects.exists()


def test_a_confirmation_may_follow_a_mark(pipe):
    collect.enqueue()
    pipe("yes\r\n", "utf-8-sig")

    run("pgjobs_purge", "--status=pending", "--job", collect.name)

    assert not ActiveJob.objects.exists()


@pytest.mark.parametrize(
    ("text", "encoding", "message"),
    [
        ("bob@x\rŁukasz Żółć", "cp1250", "Line 2 .*--encoding"),
        ("bob@x", "utf-16", "Line 1 .*--encoding"),
        ("bob@x", "utf-16-le", "Line 1 has a NUL"),
        ('bob@x\n"Ann Lee\nBob Roe\n', "ascii", "Line 2 has a quote"),
        ('bob@x\n"Ann Lee\n"Bob Roe', "ascii", "Line 2 has a quote"),
        ('bob@x\n"Ann Lee', "ascii", "Line 2 has a quote"),
        ('"bob@x\nBristol"\n', "ascii", "cell on line 1"),
        ("Lista klientów\n;\nbob@x\nŁukasz Żółć", "utf-8", "Line 1 is above an empty row"),
        ("bob@x\nx", "ascii", "Line 2"),
        ("\n", "ascii", "no text"),
    ],
)
def test_a_faulty_list_erases_nobody(pipe, text, encoding, message):
    collect.enqueue(to="bob@x")
    pipe(text, encoding)

    with pytest.raises(CommandError, match=message):
        run("pgjobs_erase", "--text=-")

    assert ActiveJob.objects.exists()


@pytest.mark.parametrize("encoding", ["klingon", "base64", ""])
def test_an_unknown_encoding_is_refused(encoding):
    with pytest.raises(CommandError, match="--encoding"):
        run("pgjobs_erase", "--text=-", f"--encoding={encoding}")


@pytest.mark.parametrize("row", ["{}\r\n", ";{};\r\n", "\t{}\n"])
def test_a_cell_with_line_breaks_is_one_text(pipe, row):
    collect.enqueue(address="Ann Lee\nBristol")
    collect.enqueue(address="Ann Lee\r\nBristol")
    collect.enqueue(name="Bob Stone")
    stranger = collect.enqueue(name="Cara Diaz", town="Bristol")
    pipe("".join(map(row.format, ["Name", '"Ann Lee\nBristol"', "", '"Bob Stone\n"'])))

    assert answer("pgjobs_erase", "--text=-")["jobs"] == 3

    assert ActiveJob.objects.get().id == stranger.id
