# `run` and `maintain` with the Kubeflow Spark operator: kubectl apply -f scheduledsparkapplication.yaml
#
# Use this for topics that are too large for one pod. Put the lake on storage that the driver and executors share
# (s3a://, abfss://, gs:// or hdfs://), and add its connector to Dockerfile.spark. On s3a://, also add lakelog's LogStore
# (see docs/guides/platforms.md), without which jobs that overlap can lose commits.
# The driver reads lakelog.toml from the ConfigMap lakelog.
apiVersion: sparkoperator.k8s.io/v1beta2
kind: ScheduledSparkApplication
metadata:
  name: lakelog-run
  labels: {app.kubernetes.io/name: lakelog}
spec:
  schedule: "7/15 * * * *"
  timeZone: Etc/UTC
  # Skip overlapping runs.
  concurrencyPolicy: Forbid
  successfulRunHistoryLimit: 1
  failedRunHistoryLimit: 3
  template:
    type: Python
    pythonVersion: "3"
    mode: cluster
    sparkVersion: 4.3.0
    image: registry.example.com/lakelog-spark:0.11.0
    mainApplicationFile: local:///opt/lakelog/jobs/run.py
    arguments: [--config, /etc/lakelog/lakelog.toml, --all]
    restartPolicy:
      type: OnFailure
      onFailureRetries: 2
      onFailureRetryInterval: 60
      onSubmissionFailureRetries: 2
      onSubmissionFailureRetryInterval: 60
    timeToLiveSeconds: 86400
    # Same as ../spark-defaults.conf, except that the Delta jars are already in the image.
    sparkConf:
      spark.sql.extensions: io.delta.sql.DeltaSparkSessionExtension
      spark.sql.catalog.spark_catalog: org.apache.spark.sql.delta.catalog.DeltaCatalog
      spark.sql.session.timeZone: UTC
      spark.sql.execution.arrow.pyspark.enabled: "true"
      spark.sql.codegen.cache.maxEntries: "1000"
      spark.databricks.delta.snapshotPartitions: "2"
      spark.ui.showConsoleProgress: "false"
      spark.redaction.regex: (?i)secret|password|token|access[.]?key|credential|jaas
    driver:
      cores: 2
      memory: 4g
      serviceAccount: spark
      configMaps:
        - {name: lakelog, path: /etc/lakelog}
    executor:
      instances: 4
      cores: 2
      memory: 8g
---
apiVersion: sparkoperator.k8s.io/v1beta2
kind: ScheduledSparkApplication
metadata:
  name: lakelog-maintain
  labels: {app.kubernetes.io/name: lakelog}
spec:
  schedule: "0 5 * * 0"
  timeZone: Etc/UTC
  # Skip overlapping runs.
  concurrencyPolicy: Forbid
  successfulRunHistoryLimit: 1
  failedRunHistoryLimit: 3
  template:
    type: Python
    pythonVersion: "3"
    mode: cluster
    sparkVersion: 4.3.0
    image: registry.example.com/lakelog-spark:0.11.0
    mainApplicationFile: local:///opt/lakelog/jobs/maintain.py
    arguments: [--config, /etc/lakelog/lakelog.toml, --all]
    restartPolicy:
      type: OnFailure
      onFailureRetries: 2
      onFailureRetryInterval: 60
      onSubmissionFailureRetries: 2
      onSubmissionFailureRetryInterval: 60
    timeToLiveSeconds: 86400
    # Same as ../spark-defaults.conf, except that the Delta jars are already in the image.
    sparkConf:
      spark.sql.extensions: io.delta.sql.DeltaSparkSessionExtension
      spark.sql.catalog.spark_catalog: org.apache.spark.sql.delta.catalog.DeltaCatalog
      spark.sql.session.timeZone: UTC
      spark.sql.execution.arrow.pyspark.enabled: "true"
      spark.sql.codegen.cache.maxEntries: "1000"
      spark.databricks.delta.snapshotPartitions: "2"
      spark.ui.showConsoleProgress: "false"
      spark.redaction.regex: (?i)secret|password|token|access[.]?key|credential|jaas
    driver:
      cores: 2
      memory: 4g
      serviceAccount: spark
      configMaps:
        - {name: lakelog, path: /etc/lakelog}
    executor:
      instances: 4
      cores: 2
      memory: 8g
