"""Airflow 3 DAGs that run the jobs on a Spark cluster with spark-submit in client mode.

Copy this file to the DAGs folder. The connection spark_default selects the cluster. The worker needs
apache-airflow-providers-apache-spark, spark-submit, and /opt/lakelog with jobs/, spark-defaults.conf and lakelog.zip
(the renamed wheel, because executors do not accept .whl in --py-files). The topics and their sources
are in /etc/lakelog/lakelog.toml. For a lake on S3, enable the LogStore in spark-defaults.conf.

PyArrow lists files on hdfs:// and needs libhdfs on the worker. Set HADOOP_HOME, and set CLASSPATH from
`hadoop classpath --glob`.
"""

from __future__ import annotations

from datetime import UTC, datetime, timedelta
from typing import Any

from airflow.providers.apache.spark.operators.spark_submit import SparkSubmitOperator
from airflow.providers.smtp.notifications.smtp import SmtpNotifier
from airflow.sdk import DAG

START = datetime(2026, 1, 1, tzinfo=UTC)
COMMON: dict[str, Any] = {
    "retries": 2,
    "retry_delay": timedelta(minutes=1),
    "retry_exponential_backoff": True,
    "execution_timeout": timedelta(hours=4),
    "on_failure_callback": [SmtpNotifier(to="oncall@example.com", from_email="airflow@example.com")],
    "conn_id": "spark_default",
    "deploy_mode": "client",
    "properties_file": "/opt/lakelog/spark-defaults.conf",
    "py_files": "/opt/lakelog/lakelog.zip",
}

with DAG(
    "lakelog_cluster_run",
    schedule="7/15 * * * *",
    start_date=START,
    catchup=False,
    max_active_runs=1,
    default_args=COMMON,
):
    SparkSubmitOperator(
        task_id="run",
        application="/opt/lakelog/jobs/run.py",
        application_args=["--config", "/etc/lakelog/lakelog.toml", "--all"],
    )

with DAG(
    "lakelog_cluster_maintain",
    schedule="0 5 * * 0",
    start_date=START,
    catchup=False,
    max_active_runs=1,
    default_args=COMMON,
):
    SparkSubmitOperator(
        task_id="maintain",
        application="/opt/lakelog/jobs/maintain.py",
        application_args=["--config", "/etc/lakelog/lakelog.toml", "--all"],
    )
