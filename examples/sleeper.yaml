# Two pods that do nothing: one anywhere, one that stays on node-2 even while that node is silent.
apiVersion: apps/v1
kind: Deployment
metadata:
  name: sleeper
spec:
  selector:
    matchLabels: {app: sleeper}
  template:
    metadata:
      labels: {app: sleeper}
    spec:
      terminationGracePeriodSeconds: 1
      containers:
      - name: sleeper
        image: python:3.14-slim
        command: [python3, -c, "import time; time.sleep(86400)"]
---
apiVersion: v1
kind: Pod
metadata:
  name: pinned
  labels: {app: pinned}
spec:
  nodeName: node-2
  terminationGracePeriodSeconds: 1
  tolerations:
  - {operator: Exists, effect: NoExecute}
  containers:
  - name: sleeper
    image: python:3.14-slim
    command: [python3, -c, "import time; time.sleep(86400)"]
