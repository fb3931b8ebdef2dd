"""PySpark's Connect client against a small gRPC server: its finalizers, and requests that fail on the way."""

import gc
import weakref
from collections import deque
from concurrent.futures import ThreadPoolExecutor

import grpc
import pytest
from pyspark.errors.exceptions.connect import SparkConnectGrpcException
from pyspark.sql.connect import proto
from pyspark.sql.connect.client.reattach import ExecutePlanResponseReattachableIterator
from pyspark.sql.connect.plan import CachedRemoteRelation
from pyspark.sql.connect.proto import base_pb2_grpc
from pyspark.sql.connect.session import SparkSession

from lakelog import Lake
from lakelog.storage.workarounds import conf_requests, connect_client


class Gateway(base_pb2_grpc.SparkConnectServiceServicer):
    """Tells Spark's version, and answers each request for settings with the error ``status``."""

    status = grpc.StatusCode.UNIMPLEMENTED
    url = ""

    def AnalyzePlan(self, request, context):
        return proto.AnalyzePlanResponse(session_id=request.session_id, spark_version={"version": "4.1.3"})

    def Config(self, request, context):
        context.abort(self.status, "try again")


@pytest.fixture
def gateway():
    service = Gateway()
    with ThreadPoolExecutor(1) as threads:
        server = grpc.server(threads)
        base_pb2_grpc.add_SparkConnectServiceServicer_to_server(service, server)
        service.url = f"sc://127.0.0.1:{server.add_insecure_port('127.0.0.1:0')}"
        server.start()
        yield service
        server.stop(None).wait()


@pytest.fixture
def remote(gateway):
    session = SparkSession(gateway.url)
    yield session
    session.client.close()


def test_collecting_a_closed_session_leaves_the_shared_threads_alone(gateway, monkeypatch):
    gc.collect()
    session = SparkSession(gateway.url)
    Lake(session, "main.shop")
    session.client.close()
    assert session.is_stopped
    shutdowns = []
    monkeypatch.setattr(
        ExecutePlanResponseReattachableIterator, "shutdown_threadpool_if_idle", lambda: shutdowns.append(1)
    )

    reference = weakref.ref(session)
    del session
    gc.collect()
    assert reference() is None
    assert shutdowns == []


def test_checkpoint_that_outlives_many_others_is_not_left_to_the_collector(monkeypatch):
    def add_checkpoints():
        for _ in range(2 * connect_client.KEPT_PLANS):
            connect_client.keep_plan(CachedRemoteRelation("brief", None))

    monkeypatch.setattr(connect_client, "_plans", deque())
    cycle = [CachedRemoteRelation("lasting", None)]
    cycle.append(cycle)
    reference = weakref.ref(cycle[0])
    connect_client.keep_plan(cycle[0])
    add_checkpoints()
    del cycle
    gc.collect()
    assert reference() is not None
    add_checkpoints()
    assert reference() is None


@pytest.mark.parametrize("status", ["UNAUTHENTICATED", "RESOURCE_EXHAUSTED", "DEADLINE_EXCEEDED", "CANCELLED"])
def test_error_of_a_gateway_is_no_rejection_of_the_setting(gateway, remote, status):
    gateway.status = grpc.StatusCode[status]
    with pytest.raises(SparkConnectGrpcException, match=status):
        conf_requests.write(remote, {"spark.sql.shuffle.partitions": None})
    with pytest.raises(SparkConnectGrpcException, match=status):
        conf_requests.read(remote, ["spark.sql.shuffle.partitions"])
