"""The shop reads a CSV file as people save it, or rejects it with the reason."""

from __future__ import annotations

from pathlib import Path

import pytest
from django.core.exceptions import ValidationError

from example_project.shop.uploads import clean_row, read_products

DATA = Path(__file__).resolve().parents[2] / "example_project" / "data"
CLEAN = "sku,name,price\nTEA-1,Grüner Tee,4.50\nPOT,Pot,1249.90\n"
PRODUCTS = [
    {"sku": "TEA-1", "name": "Grüner Tee", "price": "4.50"},
    {"sku": "POT", "name": "Pot", "price": "1249.90"},
]


def read_cells(content):
    return [row["cells"] for row in read_products(content)]


@pytest.mark.parametrize(
    "text",
    [
        CLEAN,
        CLEAN.replace("\n", "\r\n"),
        CLEAN.replace("\n", "\r"),
        CLEAN.replace(",", ";"),
        CLEAN.replace(",", "\t"),
        CLEAN.replace(",", " , "),
        CLEAN.replace("\n", ",\n"),
        CLEAN.replace("0\n", "0,\n"),
        CLEAN.replace("\n", "\n\n,,\n"),
        CLEAN.replace("sku,name,price", "SKU,Name,Price"),
        CLEAN.replace("1249.90", '"1,249.90"'),
        CLEAN.replace("4.50", '"4,50\u00a0€"').replace("1249", "€1249"),
        "sku,name,price,\nTEA-1,Grüner Tee,4.50,new in May\nPOT,Pot,1249.90,",
        "Price list\n\n" + CLEAN,
        "sep=;\nsku;name;price\nTEA-1;Grüner Tee;4,50\nPOT;Pot;1.249,90",
        '"sku";"name";"price"\n"TEA-1";"Grüner\nTee";"4.50"\n"POT";"Pot";"1 249,90"',
        f"price,notes,name,sku\n4.50,{'x' * 70_000},Grüner Tee,TEA-1\n1249.90,,Pot,POT",
    ],
    ids=lambda text: text[:100],
)
@pytest.mark.parametrize("encoding", ["utf-8", "utf-8-sig"])
def test_ordinary_files_give_the_same_products(text, encoding):
    assert read_cells(text.encode(encoding)) == PRODUCTS


def test_an_accent_is_joined_to_its_letter():
    assert read_cells(CLEAN.replace("ü", "u\u0308").encode()) == PRODUCTS


def test_the_sample_file_is_read():
    rows = read_products((DATA / "products.csv").read_bytes())

    assert [(values["name"], str(values["price"])) for values in map(clean_row, rows)] == [
        ("Grüner Tee", "4.50"),
        ("Thé à la menthe", "5.20"),
        ("Cup, 0.2 l", "12.00"),
        ("Ann’s teapot – large", "1249.90"),
        ("Gift card 20 €", "20.00"),
    ]


@pytest.mark.parametrize(
    "name",
    ["抹茶", "Żółta herbata", "Чай", "🍵" * 20, "½ × ¾″", "MüllerJosé", "°", "é charset=cp1252"],
)
def test_utf_8_is_not_mistaken_for_windows_1252(name):
    (cells,) = read_cells(f"sku,name,price\nTEA,{name},1".encode())

    assert cells["name"] == name


@pytest.mark.parametrize(
    ("content", "named"),
    [
        (bytes(range(256)), "UTF-8"),
        (CLEAN.encode() + b"A,\0,1", "UTF-8"),
        *((CLEAN.encode(encoding), "UTF-8") for encoding in ("cp850", "cp1252", "utf-16")),
        (CLEAN.replace("1249", "1,249").encode(), "Row 3"),
        (b"sku,name,price\nTEA,Tea,4,50", "Row 2"),
        (b"sku,name,price,\nTEA,Tea,4,50", "Row 2"),
        (b"sku,name,price,notes\nA,A,1,\nTEA,Tea,4,50,", "Row 3"),
        (CLEAN.encode() + b'A,"Open,1\nB,B,2', "Row 4"),
        (b"sku,name\nTEA,Tea", "price"),
        (b"sku,name,price,price\nTEA,Tea,4,5", "once"),
        (b"sku,name,price\n", "no products"),
    ],
    ids=lambda value: repr(value[-30:]),
)
def test_a_doubtful_file_is_rejected(content, named):
    with pytest.raises(ValidationError, match=named):
        read_products(content)


def test_an_error_names_the_row_of_the_spreadsheet():
    *_, row = read_products(b'sep=;\nsku;name;price\nA;"Two\nlines";1\n\nB;"Of\nB";-1,00')

    with pytest.raises(ValidationError, match=r"Row 4, price: .*greater than or equal to 0"):
        clean_row(row)


def test_an_ambiguous_price_is_left_for_the_job_to_report():
    (row,) = read_products(b"sku;name;price\nPOT;Pot;1,249")

    with pytest.raises(ValidationError, match="Row 2, price"):
        clean_row(row)
