"""Disagreements between the model and the package, and the calls that lead to them."""

from __future__ import annotations

_REFERENCES = {"job", "jobs", "batch", "after", "after_ended", "after_failed"}
_REQUIRED = {
    *("kind", "amount", "name", "requests", "ending", "weeks", "tag"),
    *("action", "job", "jobs", "matching", "status", "through"),
}


class Disagreement(AssertionError):
    def __init__(self, subject, expected, actual):
        super().__init__(f"{subject}: expected {expected!r}, got {actual!r}")
        self.subject = subject


def agree(subject, expected, actual):
    if expected != actual:
        raise Disagreement(subject, expected, actual)


def describe(case):
    lines = [
        f"    {call}({', '.join(f'{key}={value!r}' for key, value in arguments.items())})"
        for call, arguments in case["calls"]
    ]
    return "\n".join([f"Seed {case['seed']}, game {case['game']}: {case['error']}", *lines])


def shorten(calls, still_fails):
    """Remove calls and options for as long as the game fails in the same way.

    Hypothesis can shrink too, but takes thousands of replays for what this does in dozens.
    """
    for size in (16, 8, 4, 2, 1):
        calls = _remove_calls(calls, size, still_fails)
    for index, (call, arguments) in reversed(list(enumerate(calls))):
        untried = list(_without_one_part(arguments))
        while untried:
            simpler = untried.pop()
            if still_fails([*calls[:index], (call, simpler), *calls[index + 1 :]]):
                calls[index] = call, simpler
                untried = list(_without_one_part(simpler))[: len(untried)]
    return _remove_calls(calls, 1, still_fails)


def _remove_calls(calls, size, still_fails):
    for end in range(len(calls) - 1, 0, -size):
        fewer = _playable(calls[: max(0, end - size)] + calls[end:])
        if fewer[-1:] == calls[-1:] and still_fails(fewer):
            calls = fewer
    return calls


def _playable(calls):
    """Leave out the calls that refer to a job or batch that no earlier call enqueues."""
    known, kept = set(), []
    for call, arguments in calls:
        if known.issuperset(_names_in(arguments, _REFERENCES)):
            known.update(_names_in(arguments, {"amount", "name"}))
            kept.append((call, arguments))
    return kept


def _names_in(arguments, keys):
    for key, value in arguments.items():
        for item in value if isinstance(value, list) else [value]:
            if isinstance(item, dict):
                yield from _names_in(item, keys)
            elif key in keys:
                yield item


def _without_one_part(value):
    if isinstance(value, dict):
        for key, item in value.items():
            yield from (value | {key: simpler} for simpler in _without_one_part(item))
            if key not in _REQUIRED:
                yield {other: value[other] for other in value if other != key}
    elif isinstance(value, list):
        for index, item in enumerate(value):
            before, after = value[:index], value[index + 1 :]
            yield from ([*before, simpler, *after] for simpler in _without_one_part(item))
            if before or after:
                yield before + after
