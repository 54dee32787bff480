apiVersion: apps/v1
kind: StatefulSet
metadata: {name: {{ .Release.Name | quote }}}
spec:
  serviceName: {{ .Release.Name | quote }}
  selector: {matchLabels: {app: {{ .Release.Name | quote }}}}
  template:
    metadata: {labels: {app: {{ .Release.Name | quote }}}}
    spec:
      containers:
        - name: postgres
          image: {{ .Values.image | quote }}
          imagePullPolicy: IfNotPresent
          env:
            - {name: POSTGRES_PASSWORD, value: {{ .Values.password | quote }}}
            - {name: PGDATA, value: /data/postgres}
          readinessProbe:
            exec: {command: [pg_isready, --host=127.0.0.1]}
            periodSeconds: 1
            timeoutSeconds: 10
          volumeMounts: [{name: data, mountPath: /data}]
  volumeClaimTemplates:
    - metadata: {name: data}
      spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Gi}}}
---
apiVersion: v1
kind: Service
metadata: {name: {{ .Release.Name | quote }}}
spec:
  selector: {app: {{ .Release.Name | quote }}}
  ports: [{port: 5432}]
