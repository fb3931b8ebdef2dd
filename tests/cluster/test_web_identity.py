"""Spark and delta-rs renew the credentials of a web identity.

Keep sources on S3 out of these tests: pyarrow lists them, and cannot be pointed at another token service.
"""

import contextlib
import datetime
import ssl
import subprocess
import sys

import pytest

from tests.cluster.proxy import Response, build_error, run_proxy
from tests.cluster.servers import BUCKET, Store, run_moto
from tests.races.processes import build_environment

pytestmark = pytest.mark.long
ROLE_CREDENTIALS = """<AssumeRoleWithWebIdentityResponse xmlns="https://sts.amazonaws.com/doc/2011-06-15/">
<AssumeRoleWithWebIdentityResult><Credentials>
<AccessKeyId>{key}</AccessKeyId><SecretAccessKey>secret</SecretAccessKey><SessionToken>session</SessionToken>
<Expiration>{expiry:%Y-%m-%dT%H:%M:%SZ}</Expiration>
</Credentials><AssumedRoleUser><Arn>{role}</Arn><AssumedRoleId>lakelog</AssumedRoleId></AssumedRoleUser>
</AssumeRoleWithWebIdentityResult></AssumeRoleWithWebIdentityResponse>"""
ROLE = "arn:aws:iam::123456789012:role/lakelog"
SPARK_PROGRAM = f"""
import pathlib
from lakelog import local_session

config = {{"spark.delta.logStore.s3a.impl": "io.delta.storage.S3SingleDriverLogStore"}}
spark = local_session(master="local[1]", memory="1g", config=config, s3=True, brief=True)
spark.range(1).write.format("delta").save("s3a://{BUCKET}/t")
spark._jvm.System.gc()
spark._jvm.System.runFinalization()
pathlib.Path("token").write_text("SECONDTOKEN")
print(len(spark.read.parquet("s3a://{BUCKET}/t/*.parquet").collect()))
"""
NATIVE_PROGRAM = f"""
import pathlib, time, pyarrow
from deltalake import DeltaTable, write_deltalake
from lakelog.model.names import TableRef
from lakelog.storage.deltars import stores

table = TableRef(path="s3://{BUCKET}/t")
client, options = stores.connect(None, table.path), stores.get_storage_options(table)
write_deltalake(table.path, pyarrow.table({{"id": [0]}}), storage_options=options)
pathlib.Path("token").write_text("SECONDTOKEN")
time.sleep(1)  # The client keeps even expiring credentials for a moment.
assert client.list("t").collect()
print(len(DeltaTable(table.path, storage_options=options).file_uris()))
"""


def create_certificate(folder):
    """Write ``cert.pem`` for loopback, and return a server's TLS settings."""
    command = (
        "openssl req -x509 -newkey rsa:2048 -nodes -keyout key.pem -out cert.pem -subj /CN=sts"
        " -addext subjectAltName=IP:127.0.0.1 -addext basicConstraints=critical,CA:FALSE"
    )
    subprocess.run(command.split(), cwd=folder, check=True, capture_output=True)
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(folder / "cert.pem", folder / "key.pem")
    return context


@contextlib.contextmanager
def serve_web_identity(folder, store):
    """Put a store behind a token service that accepts only the content of ``token``. Yield its clients' variables."""
    token = folder / "token"

    def handle(request):
        current = token.read_text()
        if current not in request.url + request.headers.get("authorization", "") + str(request.body):
            return build_error(400, "ExpiredToken")
        if "authorization" in request.headers:
            return proxy.forward(request)
        expiry = datetime.datetime.now(datetime.UTC) + datetime.timedelta(seconds=10)
        return Response(200, [], ROLE_CREDENTIALS.format(key=current, expiry=expiry, role=ROLE).encode())

    with run_proxy(store.endpoint) as proxy, run_proxy(store.endpoint, tls=create_certificate(folder)) as secure:
        proxy.handle = secure.handle = handle
        # delta-rs insists on TLS for tokens, and Java does not trust the certificate.
        yield Store(proxy.endpoint).environment | {
            "AWS_ACCESS_KEY_ID": "",
            "AWS_SECRET_ACCESS_KEY": "",
            "AWS_ROLE_ARN": ROLE,
            "AWS_WEB_IDENTITY_TOKEN_FILE": str(token),
            "AWS_ENDPOINT_URL_STS": secure.endpoint,
            "SSL_CERT_FILE": str(folder / "cert.pem"),
            "JAVA_TOOL_OPTIONS": f"-Daws.endpointUrlSts={proxy.endpoint}",
        }


@pytest.mark.integration
@pytest.mark.parametrize(
    "program",
    [pytest.param(SPARK_PROGRAM, id="spark", marks=pytest.mark.java), pytest.param(NATIVE_PROGRAM, id="native")],
)
def test_table_is_read_after_the_token_has_changed(tmp_path, program):
    (tmp_path / "token").write_text("FIRSTTOKEN")
    with run_moto(tmp_path) as store, serve_web_identity(tmp_path, store) as variables:
        environment = {name: value for name, value in build_environment(**variables).items() if value}
        command = [sys.executable, "-c", program]
        result = subprocess.run(command, cwd=tmp_path, env=environment, capture_output=True, text=True, check=False)
    assert result.stdout == "1\n", result.stderr[-3000:]
