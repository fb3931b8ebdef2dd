# Compute for the dev and serverless targets: the wheel, and the packages for quality suites and Avro.
targets:
  dev:
    resources: &resources
      jobs:
        run:
          # For the jobs that read sources.
          environments: &source_environments
            - environment_key: lakelog
              spec:
                environment_version: ${var.environment_version}
                dependencies:
                  - ../../dist/*.whl
                  - great-expectations>=1.24.1,<1.26
                  - pandas>=2.2,<4
                  - fastavro>=1.15,<2
                  # Add this for a Schema Registry. It replaces packages of the runtime.
                  # - confluent-kafka[schemaregistry]>=2.16,<3
          tasks:
            - task_key: run
              environment_key: lakelog
        continuous:
          environments: *source_environments
          tasks:
            - task_key: run
              environment_key: lakelog
        maintain:
          environments: &environments
            - environment_key: lakelog
              spec:
                environment_version: ${var.environment_version}
                dependencies:
                  - ../../dist/*.whl
                  - great-expectations>=1.24.1,<1.26
                  - pandas>=2.2,<4
          tasks:
            - task_key: maintain
              environment_key: lakelog
        apply:
          environments: *source_environments
          tasks:
            - task_key: apply
              environment_key: lakelog
        doctor:
          environments: *environments
          tasks:
            - task_key: doctor
              environment_key: lakelog
        pause:
          environments: *environments
          tasks:
            - task_key: pause
              environment_key: lakelog
        resume:
          environments: *environments
          tasks:
            - task_key: resume
              environment_key: lakelog
        accept:
          environments: *environments
          tasks:
            - task_key: accept
              environment_key: lakelog
        restore:
          environments: *environments
          tasks:
            - task_key: plan
              environment_key: lakelog
            - task_key: restore
              environment_key: lakelog
        revert:
          environments: *environments
          tasks:
            - task_key: plan
              environment_key: lakelog
            - task_key: revert
              environment_key: lakelog

  serverless:
    resources: *resources
