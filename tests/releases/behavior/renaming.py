"""Apply today's names of private code to the source of a released test.

Only identifiers and import paths change. A string never does, because it may be a stored value.
"""

from __future__ import annotations

import ast
import tomllib
from dataclasses import dataclass, field, replace
from pathlib import Path

from tests.releases.catalog import RELEASES

PACKAGE = "django_pgjobs"

#: The field of each kind of node that can spell a member: its uses, and a test's own overrides.
_IDENTIFIER_FIELDS = {
    ast.Attribute: "attr",
    ast.keyword: "arg",
    ast.arg: "arg",
    ast.Name: "id",
    ast.FunctionDef: "name",
    ast.AsyncFunctionDef: "name",
}


@dataclass(frozen=True)
class Renames:
    """One release's tables in ``renames.toml``, which explains them."""

    modules: dict[str, str] = field(default_factory=dict)
    names: dict[str, str] = field(default_factory=dict)
    members: dict[str, str] = field(default_factory=dict)
    members_by_file: dict[str, dict[str, str]] = field(default_factory=dict)

    def apply(self, source, file=""):
        """Return a test module's source with the new names, or unchanged if it uses none."""
        tree = ast.parse(source)
        members = self.members | self.members_by_file.get(file, {})
        renamer = _Renamer(replace(self, members=members))
        renamer.visit(tree)
        return ast.unparse(tree) if renamer.has_changed else source

    def new_path(self, path):
        """Return today's dotted path of a module, or of a name at the top of one."""
        relative = path.removeprefix(f"{PACKAGE}.")
        if relative == path:
            return path
        if relative in self.modules:
            return f"{PACKAGE}.{self.modules[relative]}"
        parent, _, name = path.rpartition(".")
        return f"{self.new_path(parent)}.{self.names.get(relative, name)}"


_LISTED = tomllib.loads(Path(__file__).with_name("renames.toml").read_text("utf-8"))


def renames_since(release):
    """Return the renames that lead from a release's names to today's, in order."""
    releases = RELEASES[RELEASES.index(release) :]
    return [Renames(**_LISTED[str(later)]) for later in releases if str(later) in _LISTED]


class _Renamer(ast.NodeTransformer):
    def __init__(self, renames):
        self.has_changed = False
        self._renames = renames
        #: The released path of each name that the module has imported so far.
        self._imported = {}

    def visit_ImportFrom(self, node):
        """Import today's name as the released one, which can't collide with a name of the test."""
        if node.level or node.module.partition(".")[0] != PACKAGE:
            return self.generic_visit(node)
        imports = []
        for alias in node.names:
            local_name = alias.asname or alias.name
            path = f"{node.module}.{alias.name}"
            self._imported[local_name] = path
            new_path = self._renames.new_path(path)
            module, _, name = new_path.rpartition(".")
            if new_path.endswith(f".{alias.name}"):
                name = self._renames.members.get(name, name)
            self.has_changed |= (module, name) != (node.module, alias.name)
            local_name = self._renames.members.get(local_name, local_name)
            imports.append(ast.ImportFrom(module, [ast.alias(name, local_name)], 0))
        return imports

    def visit_alias(self, node):
        """Follow a helper that another test module defines under the name of a member."""
        self._rename(node, "name", self._renames.members.get(node.name))
        return node

    def visit_Attribute(self, node):
        if isinstance(node.value, ast.Name) and node.value.id in self._imported:
            path = f"{self._imported[node.value.id]}.{node.attr}"
            self._rename(node, "attr", self._renames.new_path(path).rpartition(".")[2])
        return self.generic_visit(node)

    def generic_visit(self, node):
        if attribute := _IDENTIFIER_FIELDS.get(type(node)):
            self._rename(node, attribute, self._renames.members.get(getattr(node, attribute)))
        return super().generic_visit(node)

    def _rename(self, node, attribute, name):
        if name is not None and name != getattr(node, attribute):
            setattr(node, attribute, name)
            self.has_changed = True
