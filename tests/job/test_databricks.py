"""Assemble the Databricks bundle for each target, and check its jobs with the real parameter parser."""

from __future__ import annotations

import json

import pytest

from lakelog import Lake
from lakelog.job import entry
from lakelog.job.commands.parameters import parse
from lakelog.model.names import check_root
from tests.job.bundles import TARGETS, bundle
from tests.job.catalogs import create_schema
from tests.job.recipes import ALERT, DAY, JOBS, PROJECT, QUARTZ, RECIPES, ROOT, documents, takes_all


def referred(text: str, given: dict[str, str]) -> str:
    """Substitute job parameters and the start date into a task parameter."""
    for name, value in given.items():
        text = text.replace("{{job.parameters." + name + "}}", value)
    return text.replace("{{job.start_time.iso_date}}", DAY)


@pytest.mark.parametrize("target", TARGETS)
def test_bundle_parameters_parse(target: str) -> None:
    jobs = bundle(target)
    assert RECIPES | {"pause", "resume", "accept"} <= set(jobs)
    for name, job in jobs.items():
        values = {parameter["name"]: parameter["default"] for parameter in job["parameters"]} | (
            {"to": "friday", "load": "bad.csv"} if name in ("restore", "revert") else {}
        )
        if name == "accept":
            values["id"] = "missing_columns:3fa9c1d27b"
        check_root(values["root"])
        for task in job["tasks"]:
            if "condition_task" in task:
                assert (
                    task["condition_task"]["left"] == "{{job.parameters.confirm}}"
                    and values["confirm"] != task["condition_task"]["right"]
                )
                continue
            wheel = task["python_wheel_task"]
            assert wheel["package_name"] == PROJECT["project"]["name"]
            assert PROJECT["project"]["scripts"][wheel["entry_point"]] == "lakelog.job.entry:main"
            texts = [referred(text, values) for text in wheel["parameters"]]
            assert not any("{{" in text or "${" in text for text in texts)
            call = parse(texts)
            assert call.verb == {"continuous": "run", "accept": "resume"}.get(name, name) and takes_all(call)


@pytest.mark.parametrize("target", TARGETS)
def test_bundle_concurrency_timeouts_and_alerts(target: str) -> None:
    for name, job in bundle(target).items():
        assert job["max_concurrent_runs"] == 1, "development mode would make it 4"
        assert job["queue"] == {"enabled": False}
        assert job["email_notifications"]["on_failure"] == [ALERT]
        if name == "continuous":
            # It has neither a schedule nor an end; see test_continuous_recipes.py.
            continue
        (rule,) = job["health"]["rules"]
        assert 0 < rule["value"] < job["timeout_seconds"] <= 14_400
        if name in ("restore", "revert"):
            assert not {"schedule", "trigger", "continuous"} & set(job)
            assert [task["task_key"] for task in job["tasks"]] == ["plan", "confirmed", name]
            assert "--dry-run" in job["tasks"][0]["python_wheel_task"]["parameters"]
            assert job["tasks"][2]["depends_on"] == [{"task_key": "confirmed", "outcome": "true"}]
            assert job["email_notifications"]["on_start"] == [ALERT]
        elif name in ("apply", "doctor", "pause", "resume", "accept"):
            assert not {"schedule", "trigger", "continuous"} & set(job)
        else:
            assert job["schedule"].get("pause_status") == ("PAUSED" if name == "run" else None)
            cron = job["schedule"]["quartz_cron_expression"]
            assert QUARTZ.fullmatch(cron) and len(cron.split()) in (6, 7)
            assert [cron.split()[3], cron.split()[5]].count("?") == 1
            assert job["schedule"]["timezone_id"] == "UTC"
            assert job["email_notifications"]["on_duration_warning_threshold_exceeded"] == [ALERT]


@pytest.mark.parametrize("target", TARGETS)
def test_bundle_compute_and_libraries(target: str) -> None:
    extras = PROJECT["project"]["optional-dependencies"]
    wheel = "../../dist/*.whl"
    fastavro, registry_client = extras["avro"]
    for name, job in bundle(target).items():
        packages = [*extras["quality"], *([fastavro] if name in ("apply", "run", "continuous") else [])]
        for task in job["tasks"]:
            assert not {"existing_cluster_id", "new_cluster"} & set(task)
            if "condition_task" in task:
                continue
            if target == "job_cluster":
                (cluster,) = job["job_clusters"]
                assert task["job_cluster_key"] == cluster["job_cluster_key"] and "environment_key" not in task
                assert cluster["new_cluster"]["spark_version"] == "18.x-scala2.13"
                assert task["libraries"] == [{"whl": wheel}, *({"pypi": {"package": package}} for package in packages)]
            else:
                (environment,) = job["environments"]
                assert task["environment_key"] == environment["environment_key"] and "job_cluster_key" not in task
                assert environment["spec"] == {"environment_version": "5", "dependencies": [wheel, *packages]}
    assert (JOBS / "resources" / wheel).resolve().parent == ROOT / "dist", "relative to the file that names it"
    compute = JOBS / "resources" / ("job_cluster.yml" if target == "job_cluster" else "serverless.yml")
    assert registry_client in compute.read_text(), "as a comment, for those who use a Schema Registry"


def test_bundle_deploys_the_wheel_and_the_example_suites() -> None:
    main = documents(JOBS / "databricks.yml")[0]
    assert set(main["targets"]) == set(TARGETS)
    assert main["targets"]["dev"]["mode"] == "development"
    for target in TARGETS[1:]:
        assert main["targets"][target]["mode"] == "production"
        assert "${bundle.target}" in main["targets"][target]["workspace"]["root_path"]
    assert (main["sync"], main["artifacts"]["lakelog"]["path"]) == ({"paths": ["../expectations"]}, "..")
    assert list((ROOT / "expectations").glob("*/*.json")), "strict validation fails without a file to upload"
    assert all("description" in variable and "default" in variable for variable in main["variables"].values())


@pytest.mark.long
def test_tasks_run_in_a_catalog(spark, tmp_path, monkeypatch, capsys) -> None:
    """The targets differ only in their compute. The self-test and continuous runs have tests of their own."""
    monkeypatch.setenv("DATABRICKS_RUNTIME_VERSION", "18.0")
    (tmp_path / "in").mkdir()
    config = tmp_path / "lakelog.toml"
    config.write_text('[topics.orders]\nkey = "id INT"\nvalue = "status STRING"\nsources = ["./in"]\n')

    def run_job(name: str, **given: str) -> dict[int, str]:
        job = bundle("serverless")[name]
        values = {item["name"]: item["default"] for item in job["parameters"]}
        values |= {"root": root, "config": str(config), **given}
        for task in job["tasks"]:
            if "python_wheel_task" in task:
                entry.main([referred(text, values) for text in task["python_wheel_task"]["parameters"]])
                assert json.loads(capsys.readouterr().out).get("error") is None
        return dict(spark.sql(f"SELECT id, status FROM {root}.orders").collect())

    with create_schema(spark) as root:
        assert run_job("apply") == {}
        (tmp_path / "in" / "1.csv").write_text("id,status\n1,new\n")
        assert run_job("run") == {1: "new"}
        (tmp_path / "in" / "2.csv").write_text("id,status\n1,wrong\n")
        assert run_job("run") == {1: "wrong"}
        run_job("pause", reason="wrong statuses")
        (tmp_path / "in" / "3.csv").write_text("id,status\n3,new\n")
        assert run_job("run") == {1: "wrong"}
        assert run_job("revert", load="2.csv") == {1: "new"}
        orders = Lake(spark, root).topic("orders")
        assert orders.status().pause.reason == "wrong statuses"
        orders.append([{"id": 2, "status": "new"}])
        orders.merge()
        assert run_job("restore", to=f"daily-{DAY}") == {1: "new"}
        assert run_job("maintain") == {1: "new"}
        run_job("resume")
        assert run_job("run") == {1: "new", 3: "new"}
