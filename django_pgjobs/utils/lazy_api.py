"""Let a package offer public names that are imported on first use."""

from __future__ import annotations

from collections.abc import Callable
from importlib import import_module
from importlib.util import find_spec
from typing import Any


def forward_to_api(package: str) -> tuple[Callable[[str], Any], Callable[[], list[str]]]:
    """Return a ``__getattr__`` and a ``__dir__`` that export the names of ``package.api``.

    Importing one of the package's other modules then doesn't load all the rest.
    """

    def list_names() -> list[str]:
        return list(import_module(f"{package}.api").__all__)

    def get_attribute(name: str) -> Any:
        if name == "__all__":
            return list_names()
        # "from . import module" asks for an attribute before it imports the module.
        may_be_public = name.isidentifier() and not name.startswith("_")
        if may_be_public and not find_spec(f"{package}.{name}") and name in list_names():
            return getattr(import_module(f"{package}.api"), name)
        raise AttributeError(f"module {package!r} has no attribute {name!r}")

    return get_attribute, list_names
