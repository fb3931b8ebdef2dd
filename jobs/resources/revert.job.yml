# Run manually. The job is a dry run unless confirm=yes:
#   databricks bundle run revert --params load=2026-05-06.csv
#   databricks bundle run revert --params load=2026-05-06.csv,confirm=yes
resources:
  jobs:
    revert:
      name: lakelog-revert
      description: Take one bad load out of the topic, then audit and publish it. Run manually.
      max_concurrent_runs: 1
      queue:
        enabled: false
      timeout_seconds: 14400
      health:
        rules:
          - metric: RUN_DURATION_SECONDS
            op: GREATER_THAN
            value: 7200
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
        - name: load
          # Required: the id of a load, or the name of a loaded file.
          default: ""
        - name: confirm
          default: "no"
      tasks:
        - task_key: plan
          max_retries: 0
          disable_auto_optimization: true
          python_wheel_task:
            package_name: lakelog
            entry_point: lakelog-job
            parameters:
              - revert
              - --root={{job.parameters.root}}
              - --topic={{job.parameters.topic}}
              - --load={{job.parameters.load}}
              - --dry-run
        - task_key: confirmed
          depends_on:
            - task_key: plan
          condition_task:
            left: "{{job.parameters.confirm}}"
            op: EQUAL_TO
            right: "yes"
        - task_key: revert
          depends_on:
            - task_key: confirmed
              outcome: "true"
          max_retries: 0
          disable_auto_optimization: true
          python_wheel_task:
            package_name: lakelog
            entry_point: lakelog-job
            parameters:
              - revert
              - --root={{job.parameters.root}}
              - --topic={{job.parameters.topic}}
              - --load={{job.parameters.load}}
