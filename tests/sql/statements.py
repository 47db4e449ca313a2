"""Parser of the statement files: header, parameters and body."""

from __future__ import annotations

import re
from dataclasses import dataclass
from functools import cached_property
from itertools import groupby, takewhile
from pathlib import Path

import django_pgjobs
from django_pgjobs.store.monitoring.explain import routine_statements
from django_pgjobs.store.sql import sources, statement, statement_names
from django_pgjobs.store.sql.expansion import expand

PACKAGE = Path(django_pgjobs.__file__).parent
PLACEHOLDER = re.compile(r"%\((\w+)\)s(?:::(\w+(?:\[\])?))?")


def is_comment(line: str) -> bool:
    """Say whether a line holds a comment and nothing else."""
    return line.lstrip().startswith("--")


@dataclass(frozen=True)
class Statement:
    """A statement's header, its body without comments, and what both say of its parameters."""

    name: str

    @property
    def stem(self) -> str:
        return self.name.partition("/")[2]

    @property
    def path(self) -> Path:
        return sources()[self.name].path

    @cached_property
    def lines(self) -> list[str]:
        return sources()[self.name].text.split("\n")

    @cached_property
    def header(self) -> list[str]:
        return list(takewhile(is_comment, self.lines))

    @cached_property
    def comments(self) -> list[list[str]]:
        """Return the comments behind the header: of each, its lines."""
        rest = groupby(self.lines[len(self.header) :], is_comment)
        return [list(lines) for is_one, lines in rest if is_one]

    @cached_property
    def body(self) -> str:
        return expand("\n".join(self.lines))

    @cached_property
    def code(self) -> str:
        """Return the body without string literals."""
        return re.sub(r"'(?:[^']|'')*'", "''", self.body)

    @cached_property
    def documented(self) -> dict[str, str]:
        matches = (re.match(r"-- ([a-z_]+) {2,}(\w+(?:\[\])?)", line) for line in self.header)
        listed = expand(" ".join(line[3:] for line in self.header if line.startswith("-- @")))
        named = {match[1]: match[2] for match in matches if match}
        return named | dict(PLACEHOLDER.findall(listed))

    @cached_property
    def placeholders(self) -> dict[str, set[str | None]]:
        found: dict[str, set[str | None]] = {}
        for name, cast in PLACEHOLDER.findall(self.body):
            found.setdefault(name, set()).add(cast or None)
        return found

    @cached_property
    def indexes(self) -> list[str]:
        """Return the indexes that the header promises."""
        lines = " ".join(line[2:].strip() for line in self.header)
        promise = re.search(r"\bIndex {3}([a-z_, ]+?)(?:\(|, in every|$)", lines)
        return (
            re.findall(r"\b(?:jobs_active|jobs_completed|job_attempts)_\w+", promise[1])
            if (promise)
            else []
        )

    @cached_property
    def numbered(self) -> tuple[str, list[str]]:
        """Return the statement for PREPARE: $1, $2 … and the parameters in that order."""
        names = list(self.placeholders)
        text = re.sub(
            r"%\((\w+)\)s", lambda match: f"${names.index(match[1]) + 1}", statement(self.name)
        )
        return text.replace("%%", "%"), names


FILES = [Statement(name) for name in statement_names()]
BY_NAME = {file.name: file for file in FILES}


# Monitoring queries may cost more, except count_pending, which can delay an enqueue.
PROTOCOL = [
    file
    for file in FILES
    if re.search(r"\b(FROM|UPDATE|INTO|JOIN) jobs_(active|completed)\b", file.body)
    and file.name in routine_statements()
    and (not file.name.startswith("observe/") or file.stem == "count_pending")
]
