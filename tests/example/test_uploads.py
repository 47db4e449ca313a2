"""The shop reads a CSV file as people save it, or rejects it with the reason."""

from __future__ import annotations

import pytest
from django.core.exceptions import ValidationError

from example_project.shop.uploads import read_products

CLEAN = "sku,name,price\nTEA-1,Grüner Tee,4.50\nPOT,Pot,1249.90\n"
PRODUCTS = [
    {"sku": "TEA-1", "name": "Grüner Tee", "price": "4.50"},
    {"sku": "POT", "name": "Pot", "price": "1249.90"},
]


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
        "Price list\n\n" + CLEAN,
        "sep=;\nsku;name;price\nTEA-1;Grüner Tee;4,50\nPOT;Pot;1.249,90",
        '"sku";"name";"price"\n"TEA-1";"Grüner\nTee";"4.50"\n"POT";"Pot";"1 249,90"',
        f"price,notes,name,sku\n4.50,{'x' * 70_000},Grüner Tee,TEA-1\n1249.90,,Pot,POT",
    ],
    ids=lambda text: text[:100],
)
@pytest.mark.parametrize("encoding", ["utf-8", "utf-8-sig", "utf-16"])
def test_ordinary_files_give_the_same_products(text, encoding):
    assert read_products(text.encode(encoding)) == PRODUCTS


@pytest.mark.parametrize(
    ("content", "named"),
    [
        (CLEAN.encode("cp1252"), "UTF-8"),
        (CLEAN.encode() + b"A,\0,1", "UTF-8"),
        (CLEAN.replace("1249", "1,249").encode(), "Line 3"),
        (b"sku,name,price\nTEA,Tea,4,50", "Line 2"),
        (b"sku,name,price,\nTEA,Tea,4,50", "Line 2"),
        (b"sku,name,price,notes\nA,A,1,\nTEA,Tea,4,50,", "Line 3"),
        (CLEAN.encode() + b"TEA-1 ,Tea,5", "TEA-1"),
        (CLEAN.encode() + b"A," + b"x" * 70_000 + b",1", "Line 4"),
        (CLEAN.encode() + b'A,"Open,1\nB,B,2', "Line 5"),
        (b"sku,name\nTEA,Tea", "price"),
        (b"sku,name,price,price\nTEA,Tea,4,5", "once"),
        (b"sku,name,price\n", "no products"),
    ],
    ids=lambda value: repr(value[-30:]),
)
def test_a_doubtful_file_is_rejected(content, named):
    with pytest.raises(ValidationError, match=named):
        read_products(content)


def test_an_ambiguous_price_is_left_for_the_job_to_report():
    (product,) = read_products(b"sku;name;price\nPOT;Pot;1,249")

    assert product["price"] == "1,249"
