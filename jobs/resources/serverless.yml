# Compute for the dev and serverless targets: the wheel and the packages of its quality and avro extras.
targets:
  dev:
    resources: &resources
      jobs:
        run:
          environments: &environments
            - environment_key: lakelog
              spec:
                environment_version: ${var.environment_version}
                dependencies:
                  - ../../dist/*.whl
                  - great-expectations>=1.24.1,<1.26
                  - pandas>=2.2,<3
                  - fastavro>=1.9,<2
                  - confluent-kafka[schemaregistry]>=2.16,<3
          tasks:
            - task_key: run
              environment_key: lakelog
        continuous:
          environments: *environments
          tasks:
            - task_key: run
              environment_key: lakelog
        maintain:
          environments: *environments
          tasks:
            - task_key: maintain
              environment_key: lakelog
        apply:
          environments: *environments
          tasks:
            - task_key: apply
              environment_key: lakelog
        doctor:
          environments: *environments
          tasks:
            - task_key: doctor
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
