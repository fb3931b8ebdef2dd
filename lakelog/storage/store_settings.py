"""Give Spark and the clients without a JVM the same endpoint, region and credentials for an object store.

``settings`` are Spark settings, of which those under ``spark.hadoop.`` count. Nothing here uses the network: a client
without credentials asks the cloud's metadata service, which elsewhere takes minutes to time out.
"""

from __future__ import annotations

import configparser
import contextlib
import os
import re
from collections.abc import Mapping
from functools import lru_cache
from pathlib import Path

from lakelog.model.names import get_scheme

S3_SCHEMES = ("s3", "s3a", "s3n")
AZURE_SCHEMES = ("abfs", "abfss", "az")
HADOOP = "spark.hadoop."
# The Hadoop settings that describe object stores.
HADOOP_PREFIXES = ("fs.s3a.", "fs.s3.", "fs.azure.account.", "fs.azure.sas.", "fs.azure.enc", "fs.gs.", "google.cloud.")
S3A = "org.apache.hadoop.fs.s3a"
DEFAULT_REGION = "us-east-1"
# Hadoop's default chain lacks profiles, single sign-on and Kubernetes service accounts.
CREDENTIAL_PROVIDERS = (
    f"{S3A}.TemporaryAWSCredentialsProvider",
    f"{S3A}.SimpleAWSCredentialsProvider",
    "software.amazon.awssdk.auth.credentials.DefaultCredentialsProvider",
)
# The providers that find the same credentials as this module.
STANDARD_PROVIDER = re.compile(
    r"\.(Temporary|Simple|EnvironmentVariable|IAMInstance|InstanceProfile|Container|Default|WebIdentityToken(File)?)"
    r"(AWS)?CredentialsProvider(Chain)?$"
)
# Settings that change how objects are stored or addressed, which only Spark's connectors apply.
SPARK_ONLY_SETTING = re.compile(
    r"fs\.s3a\.(encryption\.algorithm|server-side-encryption-algorithm|acl\.default|accesspoint\.arn|proxy\.host"
    r"|create\.storage\.class|requester\.pays\.enabled|custom\.signers|delegation\.token\.binding)$"
    r"|fs\.(gs|azure)\.encryption\.|fs\.gs\.auth\.impersonation\."
)
# Each storage option with its Hadoop setting, its environment variable and its name in an AWS profile.
S3_KEYS = {
    "aws_access_key_id": ("fs.s3a.access.key", "AWS_ACCESS_KEY_ID"),
    "aws_secret_access_key": ("fs.s3a.secret.key", "AWS_SECRET_ACCESS_KEY"),
    "aws_session_token": ("fs.s3a.session.token", "AWS_SESSION_TOKEN"),
}
# The settings of an AWS profile that say nothing about credentials.
PLAIN_PROFILE_KEYS = {"region", "output", "endpoint_url"}
AZURE_OPTIONS = {
    "azure_storage_account_key": "fs.azure.account.key",
    "azure_storage_sas_key": "fs.azure.sas.fixed.token",
    "azure_storage_client_id": "fs.azure.account.oauth2.client.id",
    "azure_storage_client_secret": "fs.azure.account.oauth2.client.secret",
}
GOOGLE_KEY_FILES = ("fs.gs.auth.service.account.json.keyfile", "google.cloud.auth.service.account.json.keyfile")
# Variables with which a client finds credentials by itself.
AWS_ROLE_VARIABLES = re.compile(
    r"AWS_(WEB_IDENTITY_TOKEN_FILE|CONTAINER_CREDENTIALS_\w+_URI|METADATA_ENDPOINT)$|DATABRICKS_RUNTIME_VERSION$"
)
AZURE_VARIABLES = re.compile(
    r"AZURE_(STORAGE_)?((ACCOUNT|ACCESS|MASTER|SAS)_KEY|(SAS_)?TOKEN|CLIENT_SECRET|FEDERATED_TOKEN_FILE|USE_\w+)$"
)
GOOGLE_VARIABLES = re.compile(r"GOOGLE_(APPLICATION_CREDENTIALS|SERVICE_ACCOUNT\w*)$")
# Where Linux names the maker of the machine.
MACHINE_FILES = ("/sys/class/dmi/id/sys_vendor", "/sys/class/dmi/id/bios_version")


def get_bucket(location: str) -> str:
    """Return the authority of a URI: the bucket, or ``container@host`` on Azure."""
    return location.partition("://")[2].partition("/")[0]


def build_s3_conf(environment: Mapping[str, str] = os.environ) -> dict[str, str]:
    """Return the Spark settings with which ``s3://`` and ``s3a://`` follow the AWS variables and profiles."""
    conf = {
        "fs.s3.impl": f"{S3A}.S3AFileSystem",
        "fs.AbstractFileSystem.s3.impl": f"{S3A}.S3A",
        "fs.s3a.aws.credentials.provider": ",".join(CREDENTIAL_PROVIDERS),
    }
    if endpoint := get_environment_endpoint(environment):
        conf |= {"fs.s3a.endpoint": endpoint, "fs.s3a.path.style.access": "true"}
    if region := _find_region(environment):
        conf["fs.s3a.endpoint.region"] = region
    return {HADOOP + name: value for name, value in conf.items()}


def get_environment_endpoint(environment: Mapping[str, str] = os.environ) -> str:
    """Return the S3 endpoint that the environment or its AWS profile names, or an empty string."""
    variable = next(filter(None, map(environment.get, ("AWS_ENDPOINT_URL_S3", "AWS_ENDPOINT_URL", "AWS_ENDPOINT"))), "")
    return variable or _read_profile(environment).get("endpoint_url", "")


def build_storage_options(
    location: str, settings: Mapping[str, str], environment: Mapping[str, str] = os.environ
) -> dict[str, str]:
    """Return the options of delta-rs for a location. The settings take precedence over the environment."""
    scheme = get_scheme(location)
    hadoop = _select_hadoop_settings(location, settings)
    if scheme in S3_SCHEMES:
        return _build_s3_options(hadoop, environment)
    if scheme in AZURE_SCHEMES:
        options = {option: hadoop[name] for option, name in AZURE_OPTIONS.items() if name in hadoop}
        tenant = re.search(r"\.com/([^/]+)/oauth2", hadoop.get("fs.azure.account.oauth2.client.endpoint", ""))
        if tenant:
            options["azure_storage_tenant_id"] = tenant[1]
        if endpoint := environment.get("AZURE_STORAGE_ENDPOINT"):
            options["azure_storage_endpoint"] = endpoint
            if endpoint.startswith("http://"):
                options["allow_http"] = "true"
        return options
    key_file = next(filter(None, map(hadoop.get, GOOGLE_KEY_FILES)), None) if scheme == "gs" else None
    return {"google_service_account": key_file} if key_file else {}


def explain_spark_only(location: str, settings: Mapping[str, str], environment: Mapping[str, str] = os.environ) -> str:
    """Return why delta-rs cannot stand in for Spark at a location in an object store, or "" if it may try."""
    scheme = get_scheme(location)
    hadoop = _select_hadoop_settings(location, settings)
    if name := next((name for name in hadoop if SPARK_ONLY_SETTING.match(name) and hadoop[name] != "false"), None):
        return f"only Spark applies {name}"
    if scheme == "s3" and not hadoop.get("fs.s3.impl", S3A).startswith(S3A):
        return f"only Spark has the connector {hadoop['fs.s3.impl']}"
    providers = hadoop.get("fs.s3a.aws.credentials.provider", "") if scheme in S3_SCHEMES else ""
    if other := next((name for name in providers.replace(",", " ").split() if not STANDARD_PROVIDER.search(name)), ""):
        return f"only Spark has the credential provider {other}"
    return "" if has_credentials(location, settings, environment) else "delta-rs finds no credentials"


def has_credentials(location: str, settings: Mapping[str, str], environment: Mapping[str, str] = os.environ) -> bool:
    """Return whether a client other than Spark finds credentials for a location. Sends no request."""
    scheme = get_scheme(location)
    options = build_storage_options(location, settings, environment)
    if scheme in S3_SCHEMES:
        # A profile without keys signs on or assumes a role, which is left to Spark.
        uses_role = _has_aws_role(environment) and not _read_profile(environment).keys() - PLAIN_PROFILE_KEYS
        return "aws_access_key_id" in options or uses_role
    if scheme in AZURE_SCHEMES:
        provider = _select_hadoop_settings(location, settings).get("fs.azure.account.oauth.provider.type", "")
        has_secret = any(name.endswith(("_key", "_secret")) for name in options)
        return has_secret or _has_variable(AZURE_VARIABLES, environment) or provider.endswith(".MsiTokenProvider")
    login = Path(environment.get("HOME", "/"), ".config/gcloud/application_default_credentials.json")
    # delta-rs looks for gcloud's login only in its default directory.
    has_login = "CLOUDSDK_CONFIG" not in environment and os.path.exists(login)
    has_role = environment.get("NO_GCE_CHECK", "").lower() != "true" and _runs_on("google")
    return bool(options) or _has_variable(GOOGLE_VARIABLES, environment) or has_login or has_role


def _select_hadoop_settings(location: str, settings: Mapping[str, str]) -> dict[str, str]:
    """Return the Hadoop settings that are set, with those for the location's bucket or account applied."""
    hadoop = {name.removeprefix(HADOOP): value for name, value in settings.items() if name.startswith(HADOOP) and value}
    bucket = get_bucket(location)
    prefix = f"fs.s3a.bucket.{bucket}."
    suffix = f".{bucket.rpartition('@')[2]}"
    specific = {f"fs.s3a.{name.removeprefix(prefix)}": hadoop[name] for name in hadoop if name.startswith(prefix)}
    specific |= {name.removesuffix(suffix): hadoop[name] for name in hadoop if "@" in bucket and name.endswith(suffix)}
    return hadoop | specific


def _build_s3_options(hadoop: Mapping[str, str], environment: Mapping[str, str]) -> dict[str, str]:
    profile = _read_profile(environment)
    candidates = (
        {option: hadoop.get(setting) for option, (setting, _) in S3_KEYS.items()},
        {option: environment.get(variable) for option, (_, variable) in S3_KEYS.items()},
        # A profile that assumes a role has the keys of another identity.
        {option: None if "role_arn" in profile else profile.get(option) for option in S3_KEYS},
    )
    keys = next((keys for keys in candidates if keys["aws_access_key_id"]), {})
    options = {option: value for option, value in keys.items() if value}
    endpoint = hadoop.get("fs.s3a.endpoint") or get_environment_endpoint(environment)
    if endpoint:
        is_plain = hadoop.get("fs.s3a.connection.ssl.enabled", "true").lower() == "false"
        options["aws_endpoint"] = endpoint if "://" in endpoint else f"{'http' if is_plain else 'https'}://{endpoint}"
        if options["aws_endpoint"].startswith("http://"):
            options["aws_allow_http"] = "true"
        if environment.get("AWS_ENDPOINT_URL_S3"):
            # The clients prefer this variable to every other name for the endpoint.
            options["aws_endpoint_url_s3"] = options["aws_endpoint"]
    in_endpoint = re.search(r"s3[.-]([a-z]{2}-[a-z-]+-\d)\.amazonaws", endpoint)
    region = hadoop.get("fs.s3a.endpoint.region") or (in_endpoint[1] if in_endpoint else _find_region(environment))
    has_role = _has_aws_role(environment)
    # Without a region or credentials, delta-rs would ask the metadata service for them.
    if region or not has_role:
        options["aws_region"] = region or DEFAULT_REGION
    if not (keys or has_role or profile.keys() - PLAIN_PROFILE_KEYS):
        options["aws_skip_signature"] = "true"
    return options


def _find_region(environment: Mapping[str, str]) -> str:
    variable = environment.get("AWS_REGION") or environment.get("AWS_DEFAULT_REGION")
    return variable or _read_profile(environment).get("region", "")


def _read_profile(environment: Mapping[str, str]) -> dict[str, str]:
    """Read the current AWS profile. It is empty if there is none."""
    name = environment.get("AWS_PROFILE") or "default"
    folder = Path(environment.get("HOME", "/"), ".aws")
    profile: dict[str, str] = {}
    for file, section in (
        (environment.get("AWS_CONFIG_FILE") or folder / "config", name if name == "default" else f"profile {name}"),
        (environment.get("AWS_SHARED_CREDENTIALS_FILE") or folder / "credentials", name),
    ):
        parser = configparser.RawConfigParser(strict=False)
        with contextlib.suppress(configparser.Error, UnicodeDecodeError):
            parser.read(file, encoding="utf-8")
            profile |= dict(parser.items(section))
    return profile


def _has_aws_role(environment: Mapping[str, str]) -> bool:
    """Return whether the container or the machine has a role. AWS_EC2_METADATA_DISABLED decides for the machine."""
    disabled = environment.get("AWS_EC2_METADATA_DISABLED", "").lower()
    return _has_variable(AWS_ROLE_VARIABLES, environment) or (disabled == "false" if disabled else _runs_on("amazon"))


def _has_variable(pattern: re.Pattern[str], environment: Mapping[str, str]) -> bool:
    return any(pattern.match(name) and environment[name] not in ("", "false") for name in environment)


@lru_cache
def _runs_on(maker: str) -> bool:
    for file in MACHINE_FILES:
        with contextlib.suppress(OSError, ValueError):
            if maker in Path(file).read_text(encoding="utf-8").lower():
                return True
    return False
