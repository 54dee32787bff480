{{- $old := lookup "v1" "Secret" .Release.Namespace .Release.Name }}
apiVersion: v1
kind: Secret
metadata: {name: {{ .Release.Name }}}
data:
  {{- if $old }}
  password: {{ $old.data.password }}
  {{- else }}
  password: {{ .Values.password | default (randAlphaNum 16) | b64enc }}
  {{- end }}
---
apiVersion: v1
kind: ConfigMap
metadata: {name: {{ .Release.Name }}}
data:
  {{- (.Files.Glob "files/*").AsConfig | nindent 2 }}
