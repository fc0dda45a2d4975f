{{- define "lakeport.labels" -}}
{app.kubernetes.io/name: lakeport, app.kubernetes.io/instance: {{ quote .Release.Name }}}
{{- end }}

{{- define "lakeport.scheme" -}}
{{ if .Values.tls.existingSecret }}https{{ else }}http{{ end }}
{{- end }}

{{- define "lakeport.claim" -}}
accessModes: [ReadWriteOnce]
resources: {requests: {storage: {{ quote .size }}}}
{{- with .storageClass }}
storageClassName: {{ quote . }}
{{- end }}
{{- end }}
