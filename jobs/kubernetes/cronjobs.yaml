# CronJobs for `run` and `maintain`, each running Spark in a single pod: kubectl apply -f cronjobs.yaml
#
# The lake's volume is mounted on one node (ReadWriteOnce), so that file locks work across pods.
# For a lake on an object store, set the root in the ConfigMap and remove the volume.
# A failed pod is retried twice, unless its exit code is a permanent error (podFailurePolicy, Kubernetes 1.31).
# alerts.yaml reports failures. Build the image from Dockerfile.
apiVersion: v1
kind: ConfigMap
metadata:
  name: lakelog
data:
  lakelog.toml: |
    root = "/data/lake"

    [session]
    master = "local[*]"
    memory = "4g"

    [topics.orders]
    sources = ["/data/in/orders"]
---
apiVersion: v1
kind: PersistentVolumeClaim
metadata:
  name: lakelog
spec:
  accessModes: [ReadWriteOnce]
  resources:
    requests:
      storage: 100Gi
---
apiVersion: batch/v1
kind: CronJob
metadata:
  name: lakelog-run
  labels: {app.kubernetes.io/name: lakelog}
spec:
  schedule: "7/15 * * * *"
  timeZone: Etc/UTC
  # Skip runs that would overlap or start more than ten minutes late.
  concurrencyPolicy: Forbid
  startingDeadlineSeconds: 600
  successfulJobsHistoryLimit: 1
  failedJobsHistoryLimit: 3
  jobTemplate:
    spec:
      ttlSecondsAfterFinished: 86400
      activeDeadlineSeconds: 14400
      backoffLimit: 2
      podFailurePolicy:
        rules:
          # Do not retry invalid input, failed validations or preconditions, missing objects or damaged tables.
          - action: FailJob
            onExitCodes:
              containerName: lakelog
              operator: In
              values: [2, 3, 4, 5, 70]
      template:
        metadata:
          labels: {app.kubernetes.io/name: lakelog}
        spec:
          restartPolicy: Never
          automountServiceAccountToken: false
          securityContext:
            runAsNonRoot: true
            runAsUser: 1000
            fsGroup: 1000
          containers:
            - name: lakelog
              image: registry.example.com/lakelog:0.11.0
              workingDir: /opt/lakelog
              command: [python, jobs/run.py]
              args: [--all]
              env:
                - name: LAKELOG_CONFIG
                  value: /etc/lakelog/lakelog.toml
              resources:
                requests: {cpu: "2", memory: 6Gi}
                limits: {memory: 6Gi}
              volumeMounts:
                - {name: config, mountPath: /etc/lakelog}
                - {name: data, mountPath: /data}
                - {name: tmp, mountPath: /tmp}
          volumes:
            - name: config
              configMap: {name: lakelog}
            - name: data
              persistentVolumeClaim: {claimName: lakelog}
            - name: tmp
              emptyDir: {}
---
apiVersion: batch/v1
kind: CronJob
metadata:
  name: lakelog-maintain
  labels: {app.kubernetes.io/name: lakelog}
spec:
  schedule: "0 5 * * 0"
  timeZone: Etc/UTC
  # Skip runs that would overlap or start more than ten minutes late.
  concurrencyPolicy: Forbid
  startingDeadlineSeconds: 600
  successfulJobsHistoryLimit: 1
  failedJobsHistoryLimit: 3
  jobTemplate:
    spec:
      ttlSecondsAfterFinished: 86400
      activeDeadlineSeconds: 14400
      backoffLimit: 2
      podFailurePolicy:
        rules:
          # Do not retry invalid input, failed validations or preconditions, missing objects or damaged tables.
          - action: FailJob
            onExitCodes:
              containerName: lakelog
              operator: In
              values: [2, 3, 4, 5, 70]
      template:
        metadata:
          labels: {app.kubernetes.io/name: lakelog}
        spec:
          restartPolicy: Never
          automountServiceAccountToken: false
          securityContext:
            runAsNonRoot: true
            runAsUser: 1000
            fsGroup: 1000
          containers:
            - name: lakelog
              image: registry.example.com/lakelog:0.11.0
              workingDir: /opt/lakelog
              command: [python, jobs/maintain.py]
              args: [--all]
              env:
                - name: LAKELOG_CONFIG
                  value: /etc/lakelog/lakelog.toml
              resources:
                requests: {cpu: "2", memory: 6Gi}
                limits: {memory: 6Gi}
              volumeMounts:
                - {name: config, mountPath: /etc/lakelog}
                - {name: data, mountPath: /data}
                - {name: tmp, mountPath: /tmp}
          volumes:
            - name: config
              configMap: {name: lakelog}
            - name: data
              persistentVolumeClaim: {claimName: lakelog}
            - name: tmp
              emptyDir: {}
