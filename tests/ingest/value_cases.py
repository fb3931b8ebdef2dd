"""Input values, with what each type makes of them."""

from __future__ import annotations

DAY, TEN = "2026-03-14", "2026-03-14 10:00:00"


class Rejected(str):
    """A part of the expected error."""


DAYS = [
    "2026/03/14",
    "2026.03.14",
    "20260314",
    "14.03.2026",
    "14.3.2026",
    "14 Mar 2026",
    "14-MAR-2026",
    "March 14, 2026",
]
DEFAULT = [
    *[("i", text, "3") for text in ("3", " 3 ", "3.0", "3.", "0.3e1", "+3.00")],
    ("i", "-0.0", "0"),
    ("i", "1200.0", "1200"),
    ("i", "9007199254740993.0", "9007199254740993"),
    ("i", "3.5", Rejected()),
    ("i", "9223372036854775808.0", Rejected()),
    ("i", "1.000", Rejected("thousands_separator='.', otherwise thousands_separator=','")),
    ("i", "1,200", Rejected("either decimal_comma=True or thousands_separator=','")),
    ("i", "1.23457E+11", Rejected("a spreadsheet may have rounded it")),
    *[("m", text, "1250.50") for text in ("1250.5", "1.2505e3", "1.2505E+03", "1250.50000")],
    ("m", "1.239", Rejected("more decimal places")),
    ("m", "1250,50", Rejected("specify decimal_comma=True")),
    ("m", "1,250.50", Rejected("specify thousands_separator=','")),
    ("m", "1.250,50", Rejected("decimal_comma=True and thousands_separator='.'")),
    ("m", "1\xa0250,50", Rejected("decimal_comma=True and thousands_separator=' '")),
    ("t", "46095", Rejected("format the cells as dates")),
    ("m", "$1", Rejected("currency_symbol")),
    *[("m", text, Rejected("accounting_signs=True")) for text in ("(1.50)", "1.50-", "\u22121.50")],
    ("x", "1.5", "1.5"),
    ("x", "1e400", Rejected()),
    *[("d", text, DAY) for text in (*DAYS, f"{DAY}T00:00:00.000Z")],
    *[(name, f"{text} 10:00:00", TEN) for text in DAYS for name in "tn"],
    ("d", "2 Apr 2026", "2026-04-02"),
    ("d", "02.04.2026", "2026-04-02"),
    ("d", "2 Sept 2026", "2026-09-02"),
    ("d", "02/04/2026", Rejected("date_format='d/M/yyyy' or 'M/d/yyyy'")),
    ("t", "02/04/2026 11:30", Rejected("date_format='d/M/yyyy' or 'M/d/yyyy'")),
    ("t", "2/4/2026 1:30 PM", Rejected("timestamp_format='d/M/yyyy h:mm a' or 'M/d/yyyy h:mm a'")),
    ("t", "2/4/2026 1:30:05 PM", Rejected("'M/d/yyyy h:mm:ss a'")),
    ("d", "14.03.26", Rejected("date_format")),
    *[("d", text, Rejected()) for text in ("30.02.2026", "14 Marx 2026", "14.03.2026 10:00", "14.03.20261")],
    ("d", TEN, Rejected("it has a time of day")),
    *[("t", f"{DAY}T{clock}", TEN) for clock in ("10:00", "11:00+01:00", "10:00:00.000000000000Z")],
    ("t", "14 Mar 2026", f"{DAY} 00:00:00"),
    ("t", "2026-01-02T03:04:05.1234560Z", "2026-01-02 03:04:05.123456"),
    ("t", "2026-01-02T03:04:05.1234567Z", Rejected("it has nanoseconds")),
    ("t", f"{TEN} BST", Rejected("three-letter time zones")),
    ("t", "1773482400", Rejected("timestamp_format='epoch_millis'")),
]
