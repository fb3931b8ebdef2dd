"""The `[databases]` of lakelog.toml, without a database."""

import pytest

from lakelog.errors import InvalidConfig
from lakelog.ingest.messages.events import TableName
from lakelog.project.settings import load
from lakelog.setup.replicate import Draft, build_section, choose_name

URL = 'jdbc = "jdbc:postgresql://127.0.0.1/shop"\n'
KAFKA = 'kafka = "shop.*"\nbootstrap_servers = "127.0.0.1:1"\n'


def parse(tmp_path, text):
    return load(config=str(tmp_path / "lakelog.toml"), text=f"[databases.shop]\n{text}").databases["shop"]


@pytest.mark.parametrize(
    ("text", "fragment"),
    [
        ("", "exactly one of jdbc, kafka and directory"),
        ('jdbc = "postgres"', "is not a JDBC URL"),
        ('jdbc = "jdbc:postgresql://h/d?user=a&password=hunter2"', "has a password"),
        ('jdbc = "jdbc:mysql://a:hunter2@h/d"', "has a password"),
        ('jdbc = "jdbc:oracle:thin:a/hunter2@h:1521:d"', "has a password"),
        ('jdbc = "jdbc:sqlserver://h;Pwd=hunter2"', "has a password"),
        (URL + 'password = "hunter2"', "must be a reference"),
        (URL + 'options = {sslpassword = "hunter2"}', "must be a reference"),
        (URL + 'options = {dbtable = "t"}', "cannot be set here"),
        (URL + 'cursr = "a"', "Did you mean cursor?"),
        (URL + "cursor = true", "the name of a column, or false"),
        (URL + 'overlap = "soon"', "databases.shop.overlap='soon'"),
        (URL + 'include = "a"', "must be a list"),
        (URL + "exclude = [1]", "list of names"),
        (URL + 'prefix = "Shop"', "cannot start a topic name"),
        (URL + 'exclude_columns = ["a"]', "belongs in a table's section"),
        (URL + 'tables.a.topic = "A"', "not a valid topic name"),
        (URL + "tables.a.connections = 0", "from 1 to 256"),
        (URL + "tables.a = 1", "must be a table"),
        (KAFKA, "needs the format of its messages"),
        (KAFKA + 'decode = "json"', "a format of change events"),
        (KAFKA + 'decode = "debezium"\ncursor = "a"', "does not apply here to a kafka source"),
        ('directory = "in"\npreset = "other"', "must be 'dms'"),
    ],
)
def test_invalid_section_is_rejected_without_showing_a_secret(tmp_path, text, fragment):
    with pytest.raises(InvalidConfig) as caught:
        parse(tmp_path, text)
    assert fragment in str(caught.value) and "hunter2" not in str(caught.value.to_dict())


def test_patterns_overrides_and_names(tmp_path):
    database = parse(
        tmp_path,
        URL
        + """
        exclude = ["tmp_*", "hr.*"]
        cursor = "updated_at"
        settings = {"retention.ms" = 1, "segment.ms" = 2}
        tables.orders = {cursor = "changed", settings = {"retention.ms" = 3}}
        tables."ord*" = {cursor = false, connections = 2}
        """,
    )
    orders, ordinals = TableName(None, "public", "orders"), TableName(None, "public", "ordinals")
    assert database.resolve(orders) == {
        "cursor": "changed",
        "connections": 2,
        "settings": {"retention.ms": 3, "segment.ms": 2},
    }
    assert database.build_jdbc_source(ordinals).cursor is None
    names = [("public", "tmp_a"), ("hr", "staff"), ("public", "TMP_a")]
    assert [database.includes(TableName(None, *name)) for name in names] == [False, False, True]
    topics = {"Café Menu": "cafe_menu", "1st": "t_1st", "event_log": "event_log_table", "lakelog_a": "t_lakelog_a"}
    assert {name: database.name_topic(TableName("d", "s", name), is_default=True) for name in topics} == topics
    assert database.name_topic(TableName("d", "Sales", "a"), is_default=False) == "sales_a"


def test_options_go_to_kafka_or_to_the_driver(tmp_path):
    options = 'decode = "debezium"\noptions = {"kafka.client.id" = "a", ssl = true}'
    database = parse(tmp_path, URL + KAFKA + options)
    assert (database.stream.options, database.connection.options) == ({"kafka.client.id": "a"}, {"ssl": "true"})


def test_replicate_says_how_to_add_topic_settings(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    section = build_section("postgres://me@127.0.0.1/shop", {}, {})
    Draft("shop", section, root=None, config=None).write()
    section["settings"] = {"deletion.vectors": True}
    with pytest.raises(InvalidConfig, match='Add `settings = {"deletion.vectors" = true}` .* `lakelog apply`'):
        Draft("shop", section, root=None, config=None)
    with (tmp_path / "lakelog.toml").open("a") as file:
        file.write('settings = {deletion.vectors = true, "history.keep" = true}\n')
    assert Draft("shop", section, root=None, config=None).addition == ""


def test_replicate_resumes_with_settings_in_another_spelling(tmp_path, monkeypatch):
    (tmp_path / "jobs").mkdir()
    monkeypatch.chdir(tmp_path)
    section = build_section("jdbc:postgresql://db/shop", {})
    first = {"history.keep": True, "quality.suites": "suites"}
    Draft("shop", {**section, "settings": first}, root=None, config=None).write()
    monkeypatch.chdir("jobs")
    again = {"history.keep": "true", "quality.suites": "../suites"}
    assert Draft("shop", {**section, "settings": again}, root=None, config=None).addition == ""
    with pytest.raises(InvalidConfig, match="Did you mean history.keep"):
        Draft("other", {**section, "settings": {"history.kep": "true"}}, root=None, config=None)


def test_replicate_extends_the_file(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    file, before = tmp_path / "lakelog.toml", '# mine\n[topics.a]\nkey = "INT"'
    file.write_text(before)
    section = build_section("postgres://me@127.0.0.1/my.shop", {"include": ['a"b']}, {"PGPASSWORD": "hunter2"})
    draft = Draft(choose_name(section), section, root=None, config=None)
    assert file.read_text() == before
    draft.write()
    settings = load()
    connection = settings.databases["my_shop"].connection
    assert (connection.url, connection.user) == ("jdbc:postgresql://127.0.0.1/my.shop", "me")
    assert connection.password == "env:PGPASSWORD" and before in file.read_text()
    assert settings.root == str(tmp_path / "lake") and list(settings.topics) == ["a"]
    assert Draft("my_shop", section, root=None, config=None).addition == ""
    with pytest.raises(InvalidConfig, match="with other settings"):
        Draft("my_shop", {**section, "user": "you"}, root=None, config=None)
    with pytest.raises(InvalidConfig, match="has a password"):
        build_section("postgresql://me:hunter2@127.0.0.1/shop", {})
