resources:
  jobs:
    continuous:
      name: lakelog-continuous
      description: Keep every configured topic current. Use it instead of the run job.
      # Databricks starts the job again whenever it ends.
      continuous:
        pause_status: ${var.run_continuously}
      max_concurrent_runs: 1
      queue:
        enabled: false
      # A topic that fails does not end the job. Set [alerts] in lakelog.toml to hear of that.
      email_notifications:
        on_failure:
          - ${var.alert_email}
      notification_settings:
        no_alert_for_canceled_runs: true
      parameters:
        - name: root
          default: ${var.root}
        - name: config
          default: ${var.config}
        - name: every
          default: 30 seconds
      tasks:
        - task_key: run
          disable_auto_optimization: true
          python_wheel_task:
            package_name: lakelog
            entry_point: lakelog-job
            parameters:
              - run
              - --root={{job.parameters.root}}
              - --config={{job.parameters.config}}
              - --all
              - --every={{job.parameters.every}}
