"""The published figures are those of the setup that users get."""

from benchmarks.scheduled import build_setup, write_rows


def test_scheduled_runs_have_the_settings_that_init_writes(cli, tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    write_rows(tmp_path / "in" / "base.parquet", 100)
    section = cli("init t ./in --key-columns id --order-by updated_at --dry-run").out
    lines = build_setup().splitlines()
    assert [line.split()[0] for line in lines] == ["order_by", "settings"]
    assert set(lines) <= set(section.splitlines())
