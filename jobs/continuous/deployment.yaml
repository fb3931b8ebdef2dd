# One pod that keeps every topic current: kubectl apply -f deployment.yaml
#
# Use it instead of the CronJob lakelog-run. It needs the ConfigMap and the volume claim of ../kubernetes/cronjobs.yaml,
# and the image of ../kubernetes/Dockerfile. A change to the ConfigMap applies without a restart.
apiVersion: apps/v1
kind: Deployment
metadata:
  name: lakelog
  labels: {app.kubernetes.io/name: lakelog}
spec:
  replicas: 1
  # A second pod would only wait for the first one's leases.
  strategy: {type: Recreate}
  selector:
    matchLabels: {app.kubernetes.io/name: lakelog, app.kubernetes.io/component: continuous}
  template:
    metadata:
      labels: {app.kubernetes.io/name: lakelog, app.kubernetes.io/component: continuous}
    spec:
      terminationGracePeriodSeconds: 60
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
          args: [--all, --every, 10 seconds, --report, /tmp/run.json]
          env:
            - name: LAKELOG_CONFIG
              value: /etc/lakelog/lakelog.toml
          # The variables that lakelog.toml refers to, such as the URL of the webhook.
          envFrom:
            - secretRef: {name: lakelog, optional: true}
          # Every cycle rewrites the report. Both limits must exceed the longest load, such as the first.
          livenessProbe:
            exec:
              command: [sh, -c, 'test -n "$(find /tmp/run.json -mmin -60)"']
            initialDelaySeconds: 3600
            periodSeconds: 60
            timeoutSeconds: 10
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
