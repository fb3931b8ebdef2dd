"""``--format excel-csv`` keeps text as text, and ``--format csv`` stays exact."""

import csv
import io
from decimal import Decimal

import pytest

from lakelog.cli.console.rows import print_frame
from lakelog.cli.console.spreadsheet import protect_value


@pytest.mark.parametrize(
    "value", ["=1+1", "+1", "-x", "@a", " =1", "\t1", "\n=1", "＝1", "'a", "007", "1E5", "3/4", "TRUE", 2**53 + 1]
)
def test_value_is_protected(value):
    assert protect_value(value) == f"'{value}"


@pytest.mark.parametrize("value", ["a=1", "12 Main St", "", "e", None, True, -5, -0.1, Decimal("1.50000000000000000")])
def test_value_is_unchanged(value):
    assert protect_value(value) is value


@pytest.mark.long
def test_only_excel_csv_changes_values(spark, capsys):
    rows = spark.sql("""SELECT '=1+1' `=a`, -5 b, 'é";=2' c, DATE'2020-01-02' d, NULL e, binary('=3') f""")
    print_frame(rows, "csv")
    assert capsys.readouterr().out == '=a,b,c,d,e,f\n=1+1,-5,"é"";=2",2020-01-02,,=3\n'
    print_frame(rows, "excel-csv")
    text = capsys.readouterr().out
    assert text[0] == "\ufeff"
    assert list(csv.reader(io.StringIO(text[1:]))) == [
        ["'=a", *"bcdef"],
        ["'=1+1", "-5", 'é";=2', "2020-01-02", "", "'=3"],
    ]
