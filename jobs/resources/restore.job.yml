# Run manually, after the pause job. This job is a dry run unless confirm=yes:
#   databricks bundle run restore --params to=before-migration
#   databricks bundle run restore --params to=before-migration,confirm=yes
resources:
  jobs:
    restore:
      name: lakelog-restore
      description: Restore the topic to a snapshot, version or time, then audit and publish it. Run manually.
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
        - name: to
          # Required: a snapshot name or id, a version, published:N or a time.
          default: ""
        - name: log
          # truncate moves later records to the quarantine; keep lets the next merge replay them.
          default: truncate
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
              - restore
              - --root={{job.parameters.root}}
              - --topic={{job.parameters.topic}}
              - --to={{job.parameters.to}}
              - --log={{job.parameters.log}}
              - --dry-run
        - task_key: confirmed
          depends_on:
            - task_key: plan
          condition_task:
            left: "{{job.parameters.confirm}}"
            op: EQUAL_TO
            right: "yes"
        - task_key: restore
          depends_on:
            - task_key: confirmed
              outcome: "true"
          max_retries: 0
          disable_auto_optimization: true
          python_wheel_task:
            package_name: lakelog
            entry_point: lakelog-job
            parameters:
              - restore
              - --root={{job.parameters.root}}
              - --topic={{job.parameters.topic}}
              - --to={{job.parameters.to}}
              - --log={{job.parameters.log}}
