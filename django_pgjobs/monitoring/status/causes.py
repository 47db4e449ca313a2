"""Causes and symptoms: fold each problem into the one at its root, and rank what remains.

A *symptom* is a problem that another one causes. Each problem has a ``key``, the string that
identifies it, and a symptom's ``cause`` is the key of that other problem. The *root* is the
problem at the end of such a chain. Only roots are reported, each with a list of its symptoms.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterable, Mapping
from dataclasses import replace
from typing import Final

from ...utils.translation import ngettext
from ..database.findings import format_number
from .problems import Kind, Problem, problem_key

#: The first part of the key of a problem that stands for several.
MORE: Final = "more"

#: One bad deploy can cause hundreds of each of these.
_NUMEROUS: Final = (Kind.DEAD_JOBS, Kind.UNKNOWN_JOB, Kind.UNRESPONSIVE_WORKER, Kind.LATE_SCHEDULE)


def fold_symptoms(problems: Iterable[Problem]) -> list[Problem]:
    """Return the root causes, each with its symptoms as ``consequences``, the most urgent first.

    A problem whose cause is not among ``problems`` is a cause itself, so nothing is ever hidden.
    Of several problems with one key, the first stands for the others.
    """
    all_problems = list(problems)
    by_key = {problem.key: problem for problem in reversed(all_problems)}
    symptoms: defaultdict[str, list[Problem]] = defaultdict(list)
    roots = []
    for problem in all_problems:
        root = _find_root(by_key[problem.key], by_key)
        if root is problem:
            roots.append(problem)
        else:
            symptoms[root.key].append(problem)
    return sorted((_with_symptoms(root, symptoms[root.key]) for root in roots), key=rank)


def summarize_excess(problems: Iterable[Problem], most: int = 10) -> list[Problem]:
    """Keep ``most`` problems of each numerous kind, followed by one that counts the others."""
    kept = list(problems)
    for kind in _NUMEROUS:
        positions = [index for index, problem in enumerate(kept) if problem.kind is kind]
        excess_positions = positions[most:]
        if excess_positions:
            others = [kept[index] for index in excess_positions]
            for index in reversed(excess_positions):
                del kept[index]
            kept.insert(excess_positions[0], _summary(others, most))
    return kept


def _summary(others: list[Problem], most_named: int) -> Problem:
    """Return one problem that stands for the ``others``, and quotes the first few."""
    text = ngettext(
        "And %(count)s more problem of this kind.",
        "And %(count)s more problems of this kind.",
        len(others),
    )
    texts = [problem.text for problem in others[:most_named]]
    if len(others) > most_named:
        texts.append("…")
    return Problem(
        text % {"count": format_number(len(others))},
        " ".join(texts),
        subject=others[0].subject,
        is_error=any(problem.is_error for problem in others),
        kind=others[0].kind,
        key=problem_key(MORE, others[0].kind),
        size=sum(problem.size for problem in others),
    )


def rank(problem: Problem) -> tuple[bool, int]:
    """Return the sort key of a problem: errors first, then in the order of ``Kind``."""
    return not problem.is_error, list(Kind).index(problem.kind)


def _find_root(problem: Problem, by_key: Mapping[str, Problem]) -> Problem:
    """Follow a problem's chain of causes, and return the problem at its end."""
    path = [problem.key]
    while problem.cause in by_key:
        if problem.cause in path:
            # Every problem that leads into a cycle must choose the same member of it.
            cycle = path[path.index(problem.cause) :]
            return by_key[min(cycle)]
        problem = by_key[problem.cause]
        path.append(problem.key)
    return problem


def _with_symptoms(cause: Problem, symptoms: list[Problem]) -> Problem:
    is_error = any(problem.is_error for problem in (cause, *symptoms))
    return replace(cause, is_error=is_error, consequences=tuple(sorted(symptoms, key=rank)))
