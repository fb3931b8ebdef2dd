# Run if a load has stopped at a hazard, and its input is right:
#   databricks bundle run accept --params topic=orders,id=missing_columns:3fa9c1d27b
resources:
  jobs:
    accept:
      name: lakelog-accept
      description: Let one load pass the hazard at which it has stopped. Run manually.
      max_concurrent_runs: 1
      queue:
        enabled: false
      timeout_seconds: 3600
      health:
        rules:
          - metric: RUN_DURATION_SECONDS
            op: GREATER_THAN
            value: 1800
      email_notifications:
        on_start:
          - ${var.alert_email}
        on_failure:
          - ${var.alert_email}
      parameters:
        - name: root
          default: ${var.root}
        - name: topic
          default: ${var.topic}
        - name: id
          # Required: the id that the stop has printed.
          default: ""
      tasks:
        - task_key: accept
          max_retries: 0
          disable_auto_optimization: true
          python_wheel_task:
            package_name: lakelog
            entry_point: lakelog-job
            parameters:
              - resume
              - --root={{job.parameters.root}}
              - --topic={{job.parameters.topic}}
              - --accept={{job.parameters.id}}
