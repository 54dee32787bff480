apiVersion: v1
kind: Service
metadata: {name: {{ .Release.Name }}}
spec:
  clusterIP: None
  selector: {app: {{ .Release.Name }}}
  ports: [{name: http, port: 8080}]
---
apiVersion: apps/v1
kind: StatefulSet
metadata: {name: {{ .Release.Name }}}
spec:
  serviceName: {{ .Release.Name }}
  replicas: {{ .Values.replicas }}
  selector: {matchLabels: {app: {{ .Release.Name }}}}
  template:
    metadata:
      labels: {app: {{ .Release.Name }}}
      annotations: {revision: {{ .Release.Revision | quote }}}
    spec:
      terminationGracePeriodSeconds: 5
      containers:
      - name: database
        {{- include "database.container" . | nindent 8 }}
        command: [python3, /programs/serve.py]
        ports: [{name: http, containerPort: 8080}]
        readinessProbe:  # which waits itself: at its first look the program has just begun
          exec:
            command: [sh, -c, DATABASE=http://localhost:8080/ python3 /programs/ask.py 'SELECT 1']
          timeoutSeconds: 10
        volumeMounts:
        - {name: programs, mountPath: /programs}
        - {name: data, mountPath: /data}
      volumes:
      - {{ include "database.programs" . }}
  volumeClaimTemplates:
  - metadata: {name: data}
    spec:
      accessModes: [ReadWriteOnce]
      resources: {requests: {storage: {{ .Values.storage }}}}
