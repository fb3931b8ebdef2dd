# Run before a restore, so that no run loads the bad input again:
#   databricks bundle run pause --params "topic=orders,reason=wrong prices"
resources:
  jobs:
    pause:
      name: lakelog-pause
      description: Make runs skip the topic until it is resumed. Run manually.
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
        - name: reason
          # Optional: shown in the status and in the reports of the runs.
          default: ""
      tasks:
        - task_key: pause
          max_retries: 0
          disable_auto_optimization: true
          python_wheel_task:
            package_name: lakelog
            entry_point: lakelog-job
            parameters:
              - pause
              - --root={{job.parameters.root}}
              - --topic={{job.parameters.topic}}
              - --reason={{job.parameters.reason}}
