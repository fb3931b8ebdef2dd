# Run after a recovery:
#   databricks bundle run resume --params topic=orders
resources:
  jobs:
    resume:
      name: lakelog-resume
      description: Let runs load the paused topic again. Run manually.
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
      tasks:
        - task_key: resume
          max_retries: 0
          disable_auto_optimization: true
          python_wheel_task:
            package_name: lakelog
            entry_point: lakelog-job
            parameters:
              - resume
              - --root={{job.parameters.root}}
              - --topic={{job.parameters.topic}}
