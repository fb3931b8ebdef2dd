# Run manually. Set --to and review the dry run, then remove --dry-run to restore and publish:
#   kubectl create -f restore.yaml
apiVersion: batch/v1
kind: Job
metadata:
  generateName: lakelog-restore-orders-
  labels: {app.kubernetes.io/name: lakelog}
spec:
  ttlSecondsAfterFinished: 604800
  activeDeadlineSeconds: 14400
  backoffLimit: 0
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
          command: [python, jobs/restore.py]
          args: [--topic, orders, --to, before-migration, --dry-run]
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
