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

{{- /* By default, ingress-nginx buffers uploads and refuses those over 1 MiB. Other controllers ignore these. */}}
{{- define "lakeport.ingressAnnotations" }}
{{- $annotations := dict }}
{{- range $name, $value := dict "proxy-body-size" "0" "proxy-request-buffering" "off" "proxy-buffer-size" "16k" "proxy-read-timeout" "3600" "proxy-send-timeout" "3600" "proxy-next-upstream" "off" "enable-access-log" "false" "backend-protocol" (upper .scheme) }}
{{- $_ := set $annotations (print "nginx.ingress.kubernetes.io/" $name) $value }}
{{- end }}
{{- mergeOverwrite $annotations (.own | default dict) | toJson }}
{{- end }}
