"""Write the generated parts of docs/reference/ from the source: ``make reference``.

A page marks each generated part, and the text around it is written by hand::

    <!-- generate api: enqueue operations.* -->
    <!-- end -->

The source is parsed and not imported, so the output is the same on every version of Python.
"""

from __future__ import annotations

import re
import subprocess
import sys
import textwrap
from collections.abc import Iterator
from functools import cache
from itertools import takewhile
from pathlib import Path
from typing import Any, Final

import griffe

ROOT: Final = Path(__file__).resolve().parent.parent
PAGES: Final = [ROOT / f"docs/reference/{n}.md" for n in ("api", "schema", "settings", "signals")]
SCHEMA: Final = ROOT / "django_pgjobs" / "schema"

_PART: Final = re.compile(r"(<!-- generate (\w+):([^>]*)-->\n).*?(<!-- end -->)", re.DOTALL)

#: A table's comment, and the start of its definition. Its indexes and triggers follow that.
_TABLE: Final = re.compile(r"(?m)((?:^--.*\n)+)(?=CREATE (?:UNLOGGED )?TABLE (\w+) \()")

#: Members that only the package or Django uses, although their names have no underscore.
_HIDDEN: Final = re.compile(
    r"""
    .*\.(objects|sum|db_for_\w+|allow_\w+)
    | (Job|JobRequest|CeleryJob)\.(__init__|definition|options)
    | (JobDefinition|PreparedJob|PgJobsBackend)\..*
    | EnqueueOptions\.(dependencies|changed)
    | Breaker\.(has_keys|name_for)
    | Limit\.(arguments|declared|gate_of|cost_of)
    | JobContext\.log
    | ChunkedJob\.(outcome|a?(step|sleep|receive|wait_for_\w+))
    | \w+Filter\.find
    | Redrive\.__init__
    """,
    re.VERBOSE,
)


def render(page: Path) -> str:
    """Return the text of a page with its generated parts up to date."""

    def fill(part: re.Match[str]) -> str:
        write = {
            "api": _api,
            "settings": _settings,
            "signals": _signals,
            "tables": _tables,
            "meta": _meta,
            "types": _types,
            "functions": _functions,
        }[part[2]]
        return "\n".join([part[1], "\n\n".join(write(part[3].split())), "", part[4]])

    # Ruff formats the signatures in the code blocks.
    command = [sys.executable, "-m", "ruff", "format", "--stdin-filename", str(page)]
    text = _PART.sub(fill, page.read_text(encoding="utf-8"))
    return subprocess.check_output(command, input=text, encoding="utf-8")


@cache
def _package() -> Any:
    return griffe.load("django_pgjobs", search_paths=[ROOT], allow_inspection=False)


def _find(path: str) -> Any:
    """Return the object at a public path. Two packages forward their names to ``api``."""
    return _package()[re.sub(r"^(operations|monitoring)\b", r"\1.api", path)]


def _api(paths: list[str]) -> Iterator[str]:
    """Describe objects by their paths in the package. ``module.*`` stands for its ``__all__``."""
    for path in paths:
        if path.endswith(".*"):
            module = _find(path[:-2])
            if path == "operations.*":
                yield from _docstring(_package()["operations"].docstring)
            names = sorted(module.exports, key=lambda name: not module[name].is_function)
            yield from _api([path[:-1] + name for name in names])
            continue
        found = _find(path)
        yield f"### `{path}`"
        yield from _describe(found, path.rpartition(".")[2])
        if path == "outbox.Target":
            # Its attributes are documented in a private base class.
            yield from list(_docstring(found.mro()[0].docstring))[1:]
        for member in _members(found) if found.is_class else []:
            if member.docstring and member.name != "__init__":
                yield f"#### `{found.name}.{member.name}`"
                yield from _describe(member, member.name)


def _describe(found: Any, name: str) -> Iterator[str]:
    if found.is_class:
        code = "\n".join(_class(found))
    elif found.is_function:
        code = _function(found, name)
    else:
        code = _attribute(found)
    yield f"```python\n{code}\n```"
    yield from _docstring(found.docstring) if found.docstring else []


def _members(cls: Any) -> list[Any]:
    """Return the public members, with those of base classes that have no entry of their own."""
    members = {}
    for base in [*reversed(cls.mro()), cls]:
        if base is cls or base.name.startswith(("_", "Base")):
            members.update(base.members)
    return [
        member
        for name, member in members.items()
        # "_: KW_ONLY" marks the keyword-only fields of a dataclass.
        if (name in {"_", "__init__"} or not name.startswith("_"))
        and not member.is_class
        and not _HIDDEN.fullmatch(f"{cls.name}.{name}")
    ]


def _class(cls: Any) -> Iterator[str]:
    is_dataclass = "dataclass" in cls.labels
    if is_dataclass:
        is_by_keyword = any("kw_only=True" in str(one.value) for one in cls.decorators)
        yield "@dataclass(kw_only=True)" if is_by_keyword else "@dataclass"
    bases = [str(base) for base in cls.bases if not str(base).startswith(("_", "Base"))]
    yield f"class {cls.name}({', '.join(bases)}):"
    body = []
    for member in _members(cls):
        if member.name == "__init__" and not is_dataclass:
            body.append(_function(member, member.name))
        elif member.is_attribute and not member.docstring and _is_declared(member):
            body.append(_attribute(member))
    yield textwrap.indent("\n".join(body) or "...", "    ")


def _is_declared(attribute: Any) -> bool:
    """Return whether it is in the body of its class, and not only assigned in a method."""
    return not attribute.source.startswith("self.")


def _attribute(attribute: Any) -> str:
    name, value = attribute.name, str(attribute.value or "")
    value = value.replace("tenant_id_field(", "models.BigIntegerField(")
    if model_field := re.match(r"([\w.]*(?:Field|Key))\(", value):
        return f"{name}: {model_field[1]}"
    value = re.sub(r"^(dataclasses\.)?field\(.*default.*", "...", value)
    # Without the label of a choice.
    value = re.sub(r"^\((.*), _\(.*", r"\1", value)
    annotation = f": {attribute.annotation}" if attribute.annotation else ""
    return f"{name}{annotation} = {value}" if value else f"{name}{annotation}"


def _function(function: Any, name: str) -> str:
    # The last overload of @job is the one with the options.
    signature = (function.overloads or [function])[-1].signature(name=name, return_type=True)
    # Remove "self, /", and hide defaults that are private constants.
    signature = re.sub(r"(?<=\()(self\b,? ?)?(/, )?", "", signature, count=1)
    signature = re.sub(r"= _[A-Z_]+", "= ...", signature)
    is_manager = any(str(one.value) == "contextmanager" for one in function.decorators)
    decorator = "@contextmanager\n" if is_manager else ""
    return f"{decorator}{'async ' if 'async' in function.labels else ''}def {signature}: ..."


def _docstring(docstring: Any) -> Iterator[str]:
    for section in docstring.parse("google", warnings=False, returns_multiple_items=False):
        kind = section.kind.value
        if kind == "text":
            yield _markdown(section.value)
            continue
        items = [
            (one.annotation if kind == "raises" else one.name, one.description)
            for one in section.value
        ]
        lines = [f"- `{name}`: {text}" if name else f"- {text}" for name, text in items]
        yield f"{kind.capitalize()}:"
        yield "\n".join(_markdown(line).replace("\n", "\n  ") for line in lines)


def _markdown(text: str) -> str:
    """Convert the little reStructuredText that our docstrings use."""
    return re.sub(r":\w+:(?=`)|^::\n\n|(?<=:):$", "", text, flags=re.MULTILINE).replace("``", "`")


def _settings(keys: list[str]) -> Iterator[str]:
    """Tabulate settings, each with the ``#:`` comment above its field."""
    module = _package()["conf.default_settings"]
    rows = ["| Key | Default | Description |", "|---|---|---|"]
    for key in keys:
        field = module["PgJobsSettings"][key.lower()]
        default = re.sub(
            r"dataclasses\.field\(default=(.*), repr=False\)", r"\1", str(field.value)
        )
        if default in module.attributes:
            default = str(module[default].value).replace("_Default", "timedelta")
        default = default.replace("'", '"')
        rows.append(f"| `{key}` | `{default}` | {_comment_above(field)} |")
    yield "\n".join(rows)


def _comment_above(attribute: Any) -> str:
    """Return the ``#:`` comment of a field or a constant, as Markdown."""
    above = reversed(attribute.module.lines[: attribute.lineno - 1])
    comment = [line.strip()[3:] for line in takewhile(lambda line: "#:" in line, above)]
    return _markdown(" ".join(reversed(comment)))


def _signals(_: list[str]) -> Iterator[str]:
    """Turn the definition list in the module's docstring into sections."""
    body = _package()["signals"].docstring.value.partition("\n\n")[2]
    introduction, *parts = re.split(r"^``(\w+)(\(.*\))``\n", body, flags=re.MULTILINE)
    yield _markdown(introduction.strip())
    for name, arguments, text in zip(parts[::3], parts[1::3], parts[2::3], strict=True):
        yield f"## `{name}`"
        yield f"```python\ndef receiver{arguments[:-1]}, **kwargs): ...\n```"
        yield _markdown(textwrap.dedent(text).strip())


def _tables(first: list[str]) -> Iterator[str]:
    """Write a section for each file of ``schema/tables/``, starting with the subjects given."""
    subjects = sorted(path.stem for path in SCHEMA.glob("tables/*.sql"))
    rows = ["| Table | Subject | Contents |", "|---|---|---|"]
    sections = []
    for subject in dict.fromkeys(first + subjects):
        sections.append(f"## {subject.title()}")
        _, *parts = _TABLE.split((SCHEMA / f"tables/{subject}.sql").read_text(encoding="utf-8"))
        for comment, name, code in zip(parts[::3], parts[1::3], parts[2::3], strict=True):
            rows.append(f"| `{name}` | [{subject.title()}](#{subject}) | {_summary(comment)} |")
            sections += [f"### `{name}`", _sql_comment(comment), f"```sql\n{code.strip()}\n```"]
    yield from ["## Tables", "\n".join(rows), *sections]


def _meta(_: list[str]) -> Iterator[str]:
    """Tabulate the stored keys of a job's meta."""
    rows = ["| Key | Meaning |", "|---|---|"]
    for constant in _package()["schema.job_meta"].attributes.values():
        if comment := _comment_above(constant):
            rows.append(f"| `{constant.value[1:-1]}` | {comment} |")
    yield "\n".join(rows)


def _types(_: list[str]) -> Iterator[str]:
    yield f"```sql\n{(SCHEMA / 'types.sql').read_text(encoding='utf-8')}```"


def _functions(_: list[str]) -> Iterator[str]:
    rows = ["| Function | Purpose |", "|---|---|"]
    for path in sorted(SCHEMA.glob("functions/*.sql")):
        text = path.read_text(encoding="utf-8")
        rows.append(f"| `{path.stem}{'_…' if '{hash}' in text else ''}` | {_summary(text)} |")
    yield "\n".join(rows)


def _sql_comment(text: str) -> str:
    """Return the comment at the start of some SQL, with links for the paths of pages."""
    lines = takewhile(lambda line: line.startswith("--"), text.splitlines())
    return re.sub(r"docs/(\S+\.md)", _link, "\n".join(line[3:] for line in lines))


def _link(path: re.Match[str]) -> str:
    title = (ROOT / path[0]).read_text(encoding="utf-8").partition("\n")[0].removeprefix("# ")
    return f"[{title}](../{path[1]})"


def _summary(text: str) -> str:
    return _sql_comment(text).partition("\n\n")[0].replace("\n", " ")


if __name__ == "__main__":
    for one in PAGES:
        one.write_text(render(one), encoding="utf-8", newline="\n")
