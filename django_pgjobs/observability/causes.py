"""Causes and symptoms: fold each problem into the one at its root, and rank what remains."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterable, Mapping
from dataclasses import replace

from .problems import Kind, Problem


def fold(problems: Iterable[Problem]) -> list[Problem]:
    """Return the root causes, each with its symptoms as ``consequences``, the most urgent first.

    A problem whose cause is not among ``problems`` is a cause itself, so nothing is ever hidden.
    Of several problems with one key, the first stands for the others.
    """
    every = list(problems)
    by_key = {problem.key: problem for problem in reversed(every)}
    symptoms: defaultdict[str, list[Problem]] = defaultdict(list)
    roots = []
    for problem in every:
        root = _root_of(by_key[problem.key], by_key)
        if root is problem:
            roots.append(problem)
        else:
            symptoms[root.key].append(problem)
    return sorted((_with(root, symptoms[root.key]) for root in roots), key=rank)


def rank(problem: Problem) -> tuple[bool, int]:
    """Return the sort key of a problem: errors first, then in the order of ``Kind``."""
    return not problem.is_error, list(Kind).index(problem.kind)


def _root_of(problem: Problem, by_key: Mapping[str, Problem]) -> Problem:
    path = [problem.key]
    while problem.cause in by_key:
        if problem.cause in path:
            # Every problem that leads into a cycle must choose the same member of it.
            return by_key[min(path[path.index(problem.cause) :])]
        problem = by_key[problem.cause]
        path.append(problem.key)
    return problem


def _with(cause: Problem, symptoms: list[Problem]) -> Problem:
    is_error = any(problem.is_error for problem in (cause, *symptoms))
    return replace(cause, is_error=is_error, consequences=tuple(sorted(symptoms, key=rank)))
