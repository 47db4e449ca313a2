"""Give a step's lambda the values that its variables had when ``astep()`` was called.

Python looks up a lambda's outer variables when it runs. In ``gather()`` or a ``TaskGroup``, that
is after the loop has ended, so each ``lambda: charge(pk)`` would get the last ``pk``.

A variable that some function assigns with ``nonlocal`` is shared on purpose, and stays shared.
"""

from __future__ import annotations

import dis
import sys
from collections.abc import Callable, Iterator
from functools import lru_cache, wraps
from types import CellType, CodeType, FrameType, FunctionType
from typing import Any, TypeVar, cast

from asgiref.sync import markcoroutinefunction

Method = TypeVar("Method", bound=Callable[..., Any])


def binds_lambda(astep: Method) -> Method:
    """Bind the lambda when an async method is called. Its body runs only once it is awaited."""

    @wraps(astep)
    def call(self: object, name: str, function: object, **options: Any) -> Any:
        if isinstance(function, FunctionType) and function.__code__.co_name == "<lambda>":
            function = _with_current_values(function, sys._getframe(1))
        return astep(self, name, function, **options)

    return cast("Method", markcoroutinefunction(call))


def _with_current_values(function: FunctionType, caller: FrameType | None) -> FunctionType:
    """Return a copy of a lambda that no running function can give other values."""
    code = function.__code__
    names: set[str] = set()
    # A closure doesn't say whose variables it has, but only a running function can be in a loop.
    while caller is not None:
        if caller.f_globals is function.__globals__:
            names |= _list_own_variables(caller.f_code, code)
        caller = caller.f_back
    cells = tuple(
        _copy_cell(cell) if name in names else cell
        for name, cell in zip(code.co_freevars, function.__closure__ or (), strict=True)
    )
    copy = FunctionType(code, function.__globals__, None, function.__defaults__, cells)
    copy.__kwdefaults__ = function.__kwdefaults__
    return copy


@lru_cache(maxsize=1_000)
def _list_own_variables(outer: CodeType, inner: CodeType) -> frozenset[str]:
    """Return the variables of ``outer`` that only it assigns, if it defines ``inner``."""
    nested = list(_list_nested(outer))
    if inner not in nested:
        return frozenset()
    shared = {
        instruction.argval
        for code in nested
        # A name such as <genexpr> is a comprehension's, whose := is part of the outer loop.
        if not code.co_name.startswith("<")
        for instruction in dis.get_instructions(code)
        if instruction.opname == "STORE_DEREF" and instruction.argval in code.co_freevars
    }
    return frozenset(outer.co_cellvars) - shared


def _list_nested(code: CodeType) -> Iterator[CodeType]:
    for constant in code.co_consts:
        if isinstance(constant, CodeType):
            yield constant
            yield from _list_nested(constant)


def _copy_cell(cell: CellType) -> CellType:
    try:
        return CellType(cell.cell_contents)
    except ValueError:
        # The variable has no value yet.
        return cell
