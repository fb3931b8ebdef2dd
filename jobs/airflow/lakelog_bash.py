"""Airflow 3 DAGs that run the jobs on the worker with a local Spark session.

Copy this file to the DAGs folder. Every task is safe to retry. The worker needs apache-airflow-providers-standard,
/opt/lakelog/venv (lakelog with the local extra), /opt/lakelog/jobs and /etc/lakelog/lakelog.toml.
"""

from __future__ import annotations

from datetime import UTC, datetime, timedelta
from typing import Any

from airflow.providers.smtp.notifications.smtp import SmtpNotifier
from airflow.providers.standard.operators.bash import BashOperator
from airflow.sdk import DAG

START = datetime(2026, 1, 1, tzinfo=UTC)
COMMON: dict[str, Any] = {
    "retries": 2,
    "retry_delay": timedelta(minutes=1),
    "retry_exponential_backoff": True,
    "execution_timeout": timedelta(hours=4),
    "env": {"LAKELOG_CONFIG": "/etc/lakelog/lakelog.toml"},
    "append_env": True,
    "cwd": "/opt/lakelog",
    "on_failure_callback": [SmtpNotifier(to="oncall@example.com", from_email="airflow@example.com")],
}
# An overlapping run waits (max_active_runs). Missed runs are skipped (catchup), because the next run does their work.
with DAG(
    "lakelog_run",
    schedule="7/15 * * * *",
    start_date=START,
    catchup=False,
    max_active_runs=1,
    default_args=COMMON,
):
    # Loads, merges, checks and publishes every topic. The first run of each day also takes a snapshot.
    BashOperator(
        task_id="run",
        bash_command="venv/bin/python jobs/run.py --all --snapshot daily-{{ dag_run.run_after | ds }} --keep '30 days'",
    )

with DAG(
    "lakelog_maintain",
    schedule="0 5 * * 0",
    start_date=START,
    catchup=False,
    max_active_runs=1,
    default_args=COMMON,
):
    BashOperator(task_id="maintain", bash_command="venv/bin/python jobs/maintain.py --all")

# Trigger manually. `plan` is a dry run; `restore` restores and publishes, but only if the parameter confirm is set.
with DAG(
    "lakelog_restore",
    schedule=None,
    start_date=START,
    catchup=False,
    max_active_runs=1,
    default_args={
        **COMMON,
        "retries": 0,
        "env": {**COMMON["env"], "TO": "{{ params.to }}", "CONFIRM": "{{ params.confirm }}"},
    },
    params={"to": "", "confirm": False},
):
    plan = BashOperator(task_id="plan", bash_command='venv/bin/python jobs/restore.py --all --to "$TO" --dry-run')
    # Exit code 99 marks a task as skipped.
    restore = BashOperator(
        task_id="restore",
        bash_command='[ "$CONFIRM" = True ] || exit 99; venv/bin/python jobs/restore.py --all --to "$TO"',
    )
    plan >> restore
