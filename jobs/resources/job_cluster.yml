# Compute for the job_cluster target: a cluster with the wheel, and the packages for quality suites and Avro.
targets:
  job_cluster:
    resources:
      jobs:
        run:
          job_clusters: &clusters
            - job_cluster_key: lakelog
              new_cluster:
                spark_version: ${var.spark_version}
                node_type_id: ${var.node_type_id}
                data_security_mode: SINGLE_USER
                # 0 means a single node. Add workers for large topics.
                num_workers: 0
                spark_conf:
                  spark.databricks.cluster.profile: singleNode
                  spark.master: local[*]
                custom_tags:
                  ResourceClass: SingleNode
          tasks:
            - task_key: run
              job_cluster_key: lakelog
              # For the jobs that read sources.
              libraries: &source_libraries
                - whl: ../../dist/*.whl
                - pypi:
                    package: great-expectations>=1.24.1,<1.26
                - pypi:
                    package: pandas>=2.2,<4
                - pypi:
                    package: fastavro>=1.15,<2
                # Add this for a Schema Registry. It replaces packages of the runtime.
                # - pypi:
                #     package: confluent-kafka[schemaregistry]>=2.16,<3
        continuous:
          job_clusters: *clusters
          tasks:
            - task_key: run
              job_cluster_key: lakelog
              libraries: *source_libraries
        maintain:
          job_clusters: *clusters
          tasks:
            - task_key: maintain
              job_cluster_key: lakelog
              libraries: &libraries
                - whl: ../../dist/*.whl
                - pypi:
                    package: great-expectations>=1.24.1,<1.26
                - pypi:
                    package: pandas>=2.2,<4
        apply:
          job_clusters: *clusters
          tasks:
            - task_key: apply
              job_cluster_key: lakelog
              libraries: *source_libraries
        doctor:
          job_clusters: *clusters
          tasks:
            - task_key: doctor
              job_cluster_key: lakelog
              libraries: *libraries
        pause:
          job_clusters: *clusters
          tasks:
            - task_key: pause
              job_cluster_key: lakelog
              libraries: *libraries
        resume:
          job_clusters: *clusters
          tasks:
            - task_key: resume
              job_cluster_key: lakelog
              libraries: *libraries
        accept:
          job_clusters: *clusters
          tasks:
            - task_key: accept
              job_cluster_key: lakelog
              libraries: *libraries
        restore:
          job_clusters: *clusters
          tasks:
            - task_key: plan
              job_cluster_key: lakelog
              libraries: *libraries
            - task_key: restore
              job_cluster_key: lakelog
              libraries: *libraries
        revert:
          job_clusters: *clusters
          tasks:
            - task_key: plan
              job_cluster_key: lakelog
              libraries: *libraries
            - task_key: revert
              job_cluster_key: lakelog
              libraries: *libraries
