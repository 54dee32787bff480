apiVersion: batch/v1
kind: Job
metadata:
  name: {{ .Release.Name }}-fill
  annotations: {helm.sh/hook: post-install, helm.sh/hook-delete-policy: "before-hook-creation,hook-succeeded"}
spec:
  backoffLimit: 0
  template:
    spec:
      restartPolicy: Never
      containers:
      - name: fill
        {{- include "database.container" . | nindent 8 }}
        command:
        - python3
        - /programs/ask.py
        - CREATE TABLE IF NOT EXISTS notes (text UNIQUE)
        - INSERT OR IGNORE INTO notes VALUES ('filled by the chart')
        volumeMounts: [{name: programs, mountPath: /programs}]
      volumes:
      - {{ include "database.programs" . }}
---
apiVersion: batch/v1
kind: CronJob
metadata: {name: {{ .Release.Name }}-backup}
spec:
  schedule: {{ .Values.backup.schedule | quote }}
  concurrencyPolicy: Forbid
  jobTemplate:
    spec:
      template:
        spec:
          restartPolicy: Never
          containers:
          - name: backup
            {{- include "database.container" . | nindent 12 }}
            command: [sh, -c, python3 /programs/ask.py 'SELECT * FROM notes' | tee /data/backup]
            volumeMounts:
            - {name: programs, mountPath: /programs}
            - {name: data, mountPath: /data}
          volumes:
          - {{ include "database.programs" . }}
          - {name: data, persistentVolumeClaim: {claimName: data-{{ .Release.Name }}-0}}
