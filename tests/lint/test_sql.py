"""Every statement has the form that docs/internals/conventions.md describes."""

from __future__ import annotations

import ast
import re
from functools import cache

import pytest

from tests.sql.statements import BY_NAME, FILES, PACKAGE, PLACEHOLDER, is_comment

TYPES = {"int": "integer", "int[]": "integer[]"}
KEYWORDS = frozenset(
    re.findall(
        r"\w+",
        "and any array as asc between by case coalesce conflict cross delete desc distinct do "
        "else end exists from group having in insert into is join lateral left limit "
        "materialized no not nothing null nullif on or order over returning select set skip "
        "then union update using values when where with",
    )
)
# Functions that read as keywords but are written as functions.
FUNCTIONS = {"coalesce", "nullif"}

#: What needs more room belongs into the documentation, or is two parts.
MOST_COMMENT_LINES = 4

each_file = pytest.mark.parametrize("file", FILES, ids=lambda file: file.name)


@cache
def store_functions():
    """Return each function of the store, with the statements that it executes."""
    found = []
    for path in sorted((PACKAGE / "store").rglob("*.py")):
        for function in ast.walk(ast.parse(path.read_text(encoding="utf-8"))):
            if isinstance(function, ast.FunctionDef):
                constants = [node for node in ast.walk(function) if isinstance(node, ast.Constant)]
                names = {str(node.value) for node in constants} & set(BY_NAME)
                if names:
                    found.append((path, function, names))
    return found


@each_file
def test_the_first_line_names_it_and_says_what_it_does(file):
    assert re.fullmatch(rf"-- {file.name}: \S.*\.", file.lines[0])


@each_file
def test_comments_are_short_and_have_lines_of_their_own(file):
    assert all(len(lines) <= MOST_COMMENT_LINES for lines in file.comments)
    assert "--" not in file.code
    assert "/*" not in file.code


@each_file
def test_blank_lines_only_part_the_header_from_a_comment(file):
    rest = file.lines[len(file.header) :]

    assert "" not in rest[1:]
    assert rest[0] or is_comment(rest[1])


@each_file
def test_the_header_says_what_it_returns(file):
    assert any(line.startswith("-- Returns") for line in file.header)


@each_file
def test_the_header_documents_the_parameters_and_no_others(file):
    assert sorted(file.documented) == sorted(file.placeholders)


@each_file
def test_every_placeholder_is_cast_to_the_documented_type(file):
    casts = {
        name: {TYPES.get(type_name, type_name)} for name, type_name in file.documented.items()
    }
    # The name of a table goes in as text and is looked up by the server.
    if file.stem == "list_partitions":
        casts["table_name"] = {"regclass"}

    assert file.placeholders == casts


@each_file
def test_no_placeholder_is_inside_quotes(file):
    assert len(PLACEHOLDER.findall(file.code)) == len(PLACEHOLDER.findall(file.body))
    # Any other percent sign is doubled, and nothing but a literal has one.
    assert "%" not in PLACEHOLDER.sub("", file.code)
    assert "%" not in PLACEHOLDER.sub("", file.body).replace("%%", "")
    assert "%" not in "".join(line for line in file.lines if is_comment(line))


@each_file
def test_there_is_exactly_one_statement(file):
    assert ";" not in file.code
    assert re.match(r"(WITH|SELECT|INSERT|UPDATE|DELETE)\b", file.body)


@each_file
def test_columns_are_listed_by_name(file):
    assert not re.search(r"(?:\bSELECT|\bRETURNING|,)\s+(?:\w+\.)?\*", file.code)


@each_file
def test_keywords_are_in_upper_case(file):
    words = set(re.findall(r"(?<![.\w])[a-z]+\b", PLACEHOLDER.sub("", file.code)))

    assert words & (KEYWORDS - FUNCTIONS) == set()


def test_rows_that_are_locked_for_a_write_are_selected_once():
    """Without MATERIALIZED the planner may run the LIMIT and the lock again for each row."""
    locking = [
        (file.name, part)
        for file in FILES
        if len(parts := re.split(r"(?m)^(?=(?:WITH )?\w+ AS )", file.body)) > 1
        for part in parts
        if "FOR NO KEY UPDATE" in part or "FOR UPDATE" in part
    ]
    materialized = re.compile(r"(WITH )?\w+ AS MATERIALIZED \(")

    assert locking
    assert [name for name, part in locking if not materialized.match(part)] == []


def test_running_rows_are_found_by_their_own_epochs():
    conditions = [
        (file.name, re.split(r"\n *(?:ORDER BY|GROUP BY|LIMIT|UNION|\))", part)[0])
        for file in FILES
        for part in re.split(r"FROM jobs_active(?: AS job)?\n", file.body)[1:]
    ]
    running = [(name, text) for name, text in conditions if "locked_at IS NOT NULL" in text]

    assert running
    assert [name for name, text in running if "jobs_epoch_low" in text] == []


@each_file
def test_one_function_beside_it_executes_it_under_its_own_name(file):
    callers = [caller for caller in store_functions() if file.name in caller[2]]
    (module,) = {path for path, _, _ in callers}
    # Others put several statements into one transaction.
    alone = [function.name for _, function, names in callers if names == {file.name}]

    assert alone in ([file.stem], [f"{file.stem}_call"], [])
    assert file.path in (module.with_suffix(".sql"), module.with_name(f"{file.stem}.sql"))


def test_no_file_is_much_longer_than_600_lines():
    paths = {file.path for file in FILES}

    assert [path.name for path in paths if path.read_bytes().count(b"\n") > 660] == []
