# A Declarative Automation Bundle (Databricks Asset Bundle). From this directory:
#   databricks bundle validate -t serverless
#   databricks bundle deploy -t serverless
#   databricks bundle run doctor -t serverless
#   databricks bundle run restore -t serverless --params to=before-migration
# Jobs are in resources/*.job.yml; compute is in resources/serverless.yml and resources/job_cluster.yml.
bundle:
  name: lakelog

include:
  - resources/*.yml

# Build the wheel from the repository root.
artifacts:
  lakelog:
    type: whl
    path: ..
    build: rm -f dist/lakelog-*.whl && python3 -m pip wheel --quiet --no-deps --wheel-dir dist .
# The jobs need only the wheel. But a bundle can use the repository root only if it uploads a path from there, and
# `validate --strict` fails if that path has no files. The example suites are the smallest choice.
sync:
  paths: [../expectations]

variables:
  root:
    description: "The lake: a catalog schema, or a path such as /Volumes/main/lakelog/lake"
    default: main.lakelog
  topic:
    description: The default topic of the pause, resume, accept, restore and revert jobs
    default: orders
  config:
    description: The lakelog.toml that declares the topics and sources for the apply and run jobs
    default: /Volumes/main/lakelog/config/lakelog.toml
  run_schedule:
    description: PAUSED or UNPAUSED. Unpause the run job once the apply job has created the topics.
    default: PAUSED
  run_continuously:
    description: PAUSED or UNPAUSED. Unpause the continuous job instead of the run job, never both.
    default: PAUSED
  alert_email:
    description: The address to notify about failed and slow runs
    default: oncall@example.com
  environment_version:
    description: The serverless environment version; 5 includes Spark Connect 4.1
    default: "5"
  spark_version:
    description: The job cluster's runtime; 18 LTS includes Spark 4.1
    default: 18.x-scala2.13
  node_type_id:
    description: The job cluster's node type; the default is for AWS
    default: i3.xlarge

targets:
  # Schedules are paused and names prefixed; each person has their own copy.
  dev:
    mode: development
    default: true
    presets:
      artifacts_dynamic_version: true
    variables:
      root: main.lakelog_dev

  # Production on serverless compute. Deploy only one production target, as the principal that runs the jobs.
  serverless:
    mode: production
    workspace: &place
      root_path: /Workspace/Users/${workspace.current_user.userName}/.bundle/${bundle.name}/${bundle.target}

  # Production on a new cluster for each run.
  job_cluster:
    mode: production
    workspace: *place
