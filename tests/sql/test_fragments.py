"""Fragments are expanded as written, and each is the only definition of its rule."""

from __future__ import annotations

import re
import shutil
import subprocess
from collections import Counter
from io import StringIO

import pytest
from django.core.management import CommandError, call_command

from django_pgjobs.schema.gate_names import PREFIXES
from django_pgjobs.store.sql.expansion import expand, fragments, parse_fragments
from tools.postgres_binaries import find_binaries

from .statements import FILES, PACKAGE, is_comment

SHARED = "\n".join(path.read_text() for path in (PACKAGE / "store/sql/fragments").glob("*.sql"))
SOURCES = {
    file.stem: "\n".join(line for line in file.lines if not is_comment(line)) for file in FILES
}


def test_an_argument_can_have_commas_quotes_and_fragments():
    text = expand("@group_gate(f(ARRAY[1, 2], '),'), @end_of_gates(@JOB_GATE))")

    assert text == "('group ' || f(ARRAY[1, 2], '),') || '/' || (rtrim('job ') || '!'))"


@pytest.mark.parametrize("source", ["@nothing()", "@nothing", "@group_gate(1)", "@gate_prefix(a"])
def test_a_mistake_is_an_error(source):
    with pytest.raises((KeyError, ValueError)):
        expand(source)


def test_two_fragments_cannot_have_one_name():
    with pytest.raises(ValueError, match="twin"):
        parse_fragments(["-- twin(): one.\n1", "-- twin(job): another.\n2"])


def test_each_fragment_is_defined_once_and_used():
    defined = Counter(re.findall(r"(?m)^-- (\w+)\(.*?\): ", SHARED))
    functions = "".join(path.read_text() for path in PACKAGE.glob("schema/functions/*.sql"))
    used = set(re.findall(r"@(\w+)\(", SHARED + functions + "".join(SOURCES.values())))

    assert defined == Counter(used) == Counter(list(fragments()))


@pytest.mark.parametrize(
    ("rule", "exempt"),
    [
        # It does not end a row of jobs_active.
        ("INSERT INTO jobs_completed", ["record_job"]),
        ("pgjobs_after_end", []),
        ("DependencyNotMet", []),
        ("? 'celery'", []),
        ("losses >= ", []),
        ("max_attempts THEN 'dead'", []),
        ("power(", []),
        ("@EXPIRED_END AS end_reason", []),
        # It gives the planner the range of an index.
        ("jobs_active.expires_at <=", ["expire_jobs"]),
        *((f"'{prefix}'", []) for prefix in PREFIXES.values()),
    ],
)
def test_no_statement_spells_out_a_shared_rule(rule, exempt):
    assert [name for name, source in SOURCES.items() if rule in source] == exempt


def test_a_printed_statement_can_be_pasted_into_psql(db, conninfo):
    call_command("pgjobs_explain", sql="claim_jobs", stdout=(out := StringIO()))
    script = out.getvalue().replace("queue NULL", "queue $$payroll$$")
    psql = shutil.which("psql") or find_binaries() / "psql"

    plan = subprocess.check_output([psql, "-X", conninfo], input=script, text=True)

    assert "'payroll'" in plan
    assert len(SOURCES) == len(FILES), "Statements are printed by name, so names must be unique."


def test_an_unknown_statement_gets_a_suggestion(db):
    with pytest.raises(CommandError, match="claim_jobs"):
        call_command("pgjobs_explain", sql="claim_job")


@pytest.mark.parametrize("name", ["list_next_jobs", "claim/list_next_jobs.sql"])
def test_a_statement_is_printed_by_its_name_or_its_path(db, name):
    call_command("pgjobs_explain", sql=name, stdout=(out := StringIO()))

    assert "after_tenants" in out.getvalue()
