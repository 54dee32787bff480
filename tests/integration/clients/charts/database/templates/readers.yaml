apiVersion: apps/v1
kind: Deployment
metadata: {name: {{ .Release.Name }}-readers}
spec:
  selector: {matchLabels: {app: {{ .Release.Name }}-readers}}
  template:
    metadata: {labels: {app: {{ .Release.Name }}-readers}}
    spec:
      terminationGracePeriodSeconds: 0
      initContainers:
      - name: wait-for-database
        {{- include "database.container" . | nindent 8 }}
        command: [python3, /programs/ask.py, SELECT 1]
        volumeMounts: [{name: programs, mountPath: /programs}]
      containers:
      - name: reader
        image: python:3.14-slim
        command: [sleep, "86400"]
        resources: {requests: {cpu: 10m}}
      volumes:
      - {{ include "database.programs" . }}
---
apiVersion: autoscaling/v2
kind: HorizontalPodAutoscaler
metadata: {name: {{ .Release.Name }}-readers}
spec:
  scaleTargetRef: {apiVersion: apps/v1, kind: Deployment, name: {{ .Release.Name }}-readers}
  minReplicas: {{ .Values.readers.min }}
  maxReplicas: {{ .Values.readers.max }}
  metrics:
  - type: Resource
    resource: {name: cpu, target: {type: Utilization, averageUtilization: 80}}
