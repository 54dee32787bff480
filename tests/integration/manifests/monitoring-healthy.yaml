# Healthy objects of each kind that an alert looks at, for test_monitoring_alerts.py.
apiVersion: apps/v1
kind: StatefulSet
metadata: {name: sound-set, namespace: shop}
spec:
  selector: {matchLabels: {app: sound-set}}
  template:
    metadata: {labels: {app: sound-set}}
    spec:
      terminationGracePeriodSeconds: 0
      containers:
        - name: main
          image: shell:1
          command: [sh, -c, "while sleep 1; do :; done"]
          resources: {limits: {cpu: 200m, memory: 64Mi}}
---
apiVersion: apps/v1
kind: DaemonSet
metadata: {name: sound-daemon, namespace: shop}
spec:
  selector: {matchLabels: {app: sound-daemon}}
  template:
    metadata: {labels: {app: sound-daemon}}
    spec:
      terminationGracePeriodSeconds: 0
      nodeSelector: {kubernetes.io/hostname: node-1}
      containers: [{name: main, image: shell:1, command: [sleep, infinity]}]
---
apiVersion: batch/v1
kind: Job
metadata: {name: done, namespace: shop}
spec:
  template:
    spec:
      restartPolicy: Never
      containers: [{name: main, image: shell:1, command: ["true"]}]
---
apiVersion: v1
kind: ResourceQuota
metadata: {name: jobs, namespace: shop}
spec:
  hard: {count/jobs.batch: "2", services.nodeports: "0"}
