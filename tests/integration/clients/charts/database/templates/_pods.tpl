{{- define "database.container" -}}
image: python:3.14-slim
env:
- {name: DATABASE, value: "http://{{ .Release.Name }}-0.{{ .Release.Name }}:8080/"}
- {name: PASSWORD, valueFrom: {secretKeyRef: {name: {{ .Release.Name }}, key: password}}}
{{- end }}
{{- define "database.programs" -}}
{name: programs, configMap: {name: {{ .Release.Name }}}}
{{- end }}
