"""Read the Databricks bundle."""

from __future__ import annotations

import copy
import re
from typing import Any

from tests.job.recipes import JOBS, documents

TARGETS = ("dev", "serverless", "job_cluster")


def filled(node: Any, variables: dict[str, Any]) -> Any:
    if isinstance(node, dict):
        return {name: filled(value, variables) for name, value in node.items()}
    if isinstance(node, list):
        return [filled(value, variables) for value in node]
    return re.sub(r"\$\{var\.(\w+)\}", lambda match: str(variables[match[1]]), node) if isinstance(node, str) else node


def bundle(target: str) -> dict[str, dict[str, Any]]:
    """Assemble a target's jobs as the Databricks CLI does, merging tasks by key."""
    main = documents(JOBS / "databricks.yml")[0]
    files = [file for pattern in main["include"] for file in sorted(JOBS.glob(pattern))]
    parts = [documents(file)[0] for file in files]
    variables = {name: variable["default"] for name, variable in main["variables"].items()} | main["targets"][
        target
    ].get("variables", {})
    jobs: dict[str, dict[str, Any]] = {}
    for part in parts:
        for name, job in part.get("resources", {}).get("jobs", {}).items():
            assert name not in jobs
            jobs[name] = copy.deepcopy(job)
    for part in parts:
        for name, job in part.get("targets", {}).get(target, {}).get("resources", {}).get("jobs", {}).items():
            own = {task["task_key"]: task for task in jobs[name]["tasks"]}
            for task in job["tasks"]:
                own[task["task_key"]].update(task)
            jobs[name] |= {key: value for key, value in job.items() if key != "tasks"}
    result: dict[str, dict[str, Any]] = filled(jobs, variables)
    return result
