"""Where the clients without a JVM take their endpoint and credentials from, and when they leave a store to Spark."""

from __future__ import annotations

from pathlib import Path

import pytest

from lakelog.model.declarations import TopicDeclaration
from lakelog.project.settings import Settings
from lakelog.storage import object_store, store_settings
from lakelog.storage.local_spark.log_store import LOG_STORE
from lakelog.storage.local_spark.startup import build_s3_defaults
from lakelog.storage.session import HADOOP_VERSION
from lakelog.storage.store_settings import build_storage_options, explain_spark_only

S3, AZURE, GOOGLE = "s3a://bucket/lake", "abfss://box@shop.dfs.core.windows.net/lake", "gs://bucket/lake"
KEYS = {"AWS_ACCESS_KEY_ID": "a", "AWS_SECRET_ACCESS_KEY": "b"}
DYNAMODB = "io.delta.storage.S3DynamoDBLogStore"


@pytest.fixture
def home(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> dict[str, str]:
    """The environment of a machine outside any cloud, without credentials."""
    monkeypatch.setattr(store_settings, "_runs_on", lambda maker: False)
    return {"HOME": str(tmp_path)}


def to_spark(hadoop: dict[str, str]) -> dict[str, str]:
    return {f"spark.hadoop.{name}": value for name, value in hadoop.items()}


def test_settings_of_the_bucket_come_first(home: dict[str, str]) -> None:
    hadoop = {
        "fs.s3a.endpoint": "other.example.com",
        "fs.s3a.bucket.bucket.endpoint": "127.0.0.1:9000",
        "fs.s3a.connection.ssl.enabled": "false",
        "fs.s3a.access.key": "c",
        "fs.s3a.secret.key": "d",
    }

    assert build_storage_options(S3, to_spark(hadoop), {**home, **KEYS, "AWS_SESSION_TOKEN": "t"}) == {
        "aws_endpoint": "http://127.0.0.1:9000",
        "aws_allow_http": "true",
        "aws_access_key_id": "c",
        "aws_secret_access_key": "d",
        "aws_region": "us-east-1",
    }
    assert build_storage_options("s3://logs/x", to_spark(hadoop), home)["aws_endpoint"] == "http://other.example.com"


def test_region_of_an_aws_endpoint(home: dict[str, str]) -> None:
    options = build_storage_options(S3, to_spark({"fs.s3a.endpoint": "s3.eu-west-1.amazonaws.com"}), home)

    assert (options["aws_endpoint"], options["aws_region"]) == ("https://s3.eu-west-1.amazonaws.com", "eu-west-1")


def test_profile_with_keys(home: dict[str, str], tmp_path: Path) -> None:
    (tmp_path / ".aws").mkdir()
    (tmp_path / ".aws/config").write_text("[profile shop]\nregion = eu-north-1\n[profile sso]\nsso_session = x\n")
    (tmp_path / ".aws/credentials").write_text("[shop]\naws_access_key_id = a\naws_secret_access_key = b%\n")

    assert build_storage_options(S3, {}, {**home, "AWS_PROFILE": "shop"}) == {
        "aws_access_key_id": "a",
        "aws_secret_access_key": "b%",
        "aws_region": "eu-north-1",
    }
    assert explain_spark_only(S3, {}, {**home, "AWS_PROFILE": "sso"}) == "delta-rs finds no credentials"
    assert "aws_skip_signature" not in build_storage_options(S3, {}, {**home, "AWS_PROFILE": "sso"})


def test_endpoint_of_a_profile(home: dict[str, str], tmp_path: Path) -> None:
    (tmp_path / ".aws").mkdir()
    (tmp_path / ".aws/config").write_text("[default]\nendpoint_url = http://127.0.0.1:9000\n")

    assert store_settings.build_s3_conf(home)["spark.hadoop.fs.s3a.endpoint"] == "http://127.0.0.1:9000"
    assert build_storage_options(S3, {}, home) == {
        "aws_endpoint": "http://127.0.0.1:9000",
        "aws_allow_http": "true",
        "aws_region": "us-east-1",
        "aws_skip_signature": "true",
    }
    assert build_storage_options(S3, {}, {**home, "AWS_ENDPOINT_URL": "https://a"})["aws_endpoint"] == "https://a"


def test_without_credentials_nothing_is_left_for_the_metadata_service(home: dict[str, str]) -> None:
    assert build_storage_options(S3, {}, home) == {"aws_region": "us-east-1", "aws_skip_signature": "true"}


@pytest.mark.parametrize(
    ("location", "hadoop", "environment", "reason"),
    [
        (S3, {}, {}, "no credentials"),
        (S3, {}, KEYS, ""),
        (S3, {}, {"AWS_WEB_IDENTITY_TOKEN_FILE": "/token"}, ""),
        (S3, {}, {"AWS_EC2_METADATA_DISABLED": "false"}, ""),
        (S3, {"fs.s3a.encryption.algorithm": "SSE-KMS"}, KEYS, "fs.s3a.encryption.algorithm"),
        (S3, {"fs.s3a.requester.pays.enabled": "false"}, KEYS, ""),
        (S3, {"fs.s3a.aws.credentials.provider": "x.AssumedRoleCredentialProvider"}, KEYS, "AssumedRole"),
        (S3, {"fs.s3a.aws.credentials.provider": ",\n ".join(store_settings.CREDENTIAL_PROVIDERS)}, KEYS, ""),
        ("s3://bucket/lake", {"fs.s3.impl": "com.amazon.ws.emr.hadoop.fs.EmrFileSystem"}, KEYS, "EmrFileSystem"),
        (AZURE, {}, KEYS, "no credentials"),
        (AZURE, {"fs.azure.account.key.shop.dfs.core.windows.net": "k"}, {}, ""),
        (AZURE, {"fs.azure.account.key.other.dfs.core.windows.net": "k"}, {}, "no credentials"),
        (AZURE, {}, {"AZURE_STORAGE_ACCOUNT_KEY": "k"}, ""),
        (GOOGLE, {}, KEYS, "no credentials"),
        (GOOGLE, {"fs.gs.auth.service.account.json.keyfile": "/key.json"}, {}, ""),
        (GOOGLE, {}, {"GOOGLE_APPLICATION_CREDENTIALS": "/key.json"}, ""),
    ],
)
def test_when_only_spark_has_access(
    home: dict[str, str], location: str, hadoop: dict[str, str], environment: dict[str, str], reason: str
) -> None:
    found = explain_spark_only(location, to_spark(hadoop), {**home, **environment})

    assert reason in found and bool(found) == bool(reason)


@pytest.mark.parametrize(
    ("config", "expected"),
    [
        ({}, LOG_STORE),
        ({"spark.delta.logStore.s3a.impl": DYNAMODB}, DYNAMODB),
        ({"delta.logStore.s3.impl": DYNAMODB}, DYNAMODB),
        ({"spark.delta.logStore.class": DYNAMODB}, DYNAMODB),
    ],
)
def test_both_schemes_get_the_same_log_store(config: dict[str, str], expected: str) -> None:
    settings = {**build_s3_defaults(config), **config}

    assert [object_store.get_log_store(root, settings.get) for root in (S3, "s3://bucket/lake")] == [expected] * 2


@pytest.mark.parametrize(("version", "is_conditional"), [("3.4.1", False), ("3.4.2", True), ("3.10.0", True)])
def test_conditional_puts_need_a_recent_hadoop(version: str, is_conditional: bool) -> None:
    settings = {**build_s3_defaults({}), HADOOP_VERSION: version}

    assert (object_store.explain_unconditional_spark(S3, settings) == "") == is_conditional


@pytest.mark.parametrize(("table", "has_connector"), [("s3://bucket/orders", True), (True, False)])
def test_published_table_on_s3_adds_the_connector(table, has_connector, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("lakelog.project.settings.local_session", lambda **options: options)
    topics = {"orders": TopicDeclaration(settings={"publish.table": table})}

    assert Settings(root="./lake", topics=topics).open_session()["s3"] == has_connector
