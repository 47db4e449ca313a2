"""Read a CSV file as spreadsheets and people save it, or reject it with the reason."""

from __future__ import annotations

import csv
import io
import re
from collections.abc import Iterator
from math import inf
from typing import Any, Final, TypedDict
from unicodedata import normalize

from charset_normalizer import from_bytes
from django import forms
from django.core.exceptions import ValidationError

#: The required columns, and the field that validates each.
COLUMNS: Final[dict[str, forms.Field]] = {
    "sku": forms.CharField(max_length=20),
    "name": forms.CharField(max_length=100),
    "price": forms.DecimalField(min_value=0, max_digits=8, decimal_places=2),
}

#: In order of preference. With more candidates, short Windows-1252 files are often misread.
ENCODINGS: Final = ["utf_8", "utf_16", "utf_32", "cp1252"]

#: Almost any bytes are valid Windows-1252. Above this score, they don't look like text.
MAX_CHAOS: Final = 0.2


class Row(TypedDict):
    """A row of the file. ``sku_line`` is the first line that has its SKU."""

    line: int
    sku_line: int
    cells: dict[str, str]


def read_products(content: bytes) -> list[Row]:
    """Return the required cells of each row. The import's jobs validate their values."""
    rows = []
    sku_lines: dict[str, int] = {}
    for line, found in _read_rows(_decode(content)):
        cells = {name: " ".join(found.get(name, "").split()) for name in COLUMNS}
        cells["price"] = _plain(cells["price"])
        rows.append(Row(line=line, sku_line=sku_lines.setdefault(cells["sku"], line), cells=cells))
    if not rows:
        raise ValidationError("The file has no products.")
    return rows


def clean_row(row: Row) -> dict[str, Any]:
    """Return a row's values, or raise an error that names its line and each invalid column."""
    values = {}
    errors = {}
    for column, field in COLUMNS.items():
        try:
            values[column] = field.clean(row["cells"][column])
        except ValidationError as error:
            errors[column] = " ".join(error.messages)
    if row["sku_line"] != row["line"]:
        errors.setdefault("sku", f"Line {row['sku_line']} has the same SKU.")
    if errors:
        raise ValidationError(
            [f"Line {row['line']}, {column}: {error}" for column, error in errors.items()]
        )
    return values


def _decode(content: bytes) -> str:
    # The library's own ranking takes some short UTF-8 files for Windows-1252.
    matches = from_bytes(
        content, cp_isolation=ENCODINGS, threshold=inf, preemptive_behaviour=False
    )
    match = min(matches, key=lambda match: ENCODINGS.index(match.encoding), default=None)
    if not match or "\0" in str(match) or (match.encoding == "cp1252" and match.chaos > MAX_CHAOS):
        raise ValidationError('Save the file as "CSV UTF-8", without NUL characters.')
    # An accent may be a character of its own. Such a SKU would become a second product.
    return normalize("NFC", str(match))


def _read_rows(text: str) -> Iterator[tuple[int, dict[str, str]]]:
    header, rows = _find_table(text)
    # A comma at the end of every row is harmless. A row that is longer than the others has
    # probably been shifted by a price such as 1,249.90.
    width = max(len(header), min(map(len, rows.values()), default=0))
    for number, cells in rows.items():
        row = dict(zip(header, cells, strict=False))
        if len(cells) > width or any(cells[len(header) :]) or row.get(""):
            raise ValidationError(f"Line {number} has more cells than the header has columns.")
        yield number, row


def _find_table(text: str) -> tuple[list[str], dict[int, list[str]]]:
    """Return the header, which may follow a title, and the rows below it by line number."""
    for delimiter in ",;\t|":
        file = io.StringIO(text, newline="")
        reader = csv.reader(file, delimiter=delimiter, skipinitialspace=True, strict=True)
        header: list[str] = []
        rows: dict[int, list[str]] = {}
        try:
            for cells in reader:
                names = [cell.strip().lower() for cell in cells]
                if header and any(names):
                    rows[reader.line_num] = cells
                elif all(names.count(name) == 1 for name in COLUMNS):
                    header = names
        except csv.Error as error:
            if header:
                raise ValidationError(f"Line {reader.line_num} is not CSV: {error}.") from None
        if header:
            return header, rows
    raise ValidationError(f"The header must have each of these once: {', '.join(COLUMNS)}.")


def _plain(price: str) -> str:
    """Turn 1,249.90 or 1.249,90 into 1249.90. An ambiguous 1,249 stays, and is reported later."""
    found = re.fullmatch(r"(\d+|\d{1,3}(?:[.,' ]\d{3})+)[.,](\d\d?)", price)
    return re.sub(r"\D", "", found[1]) + "." + found[2] if found else price
