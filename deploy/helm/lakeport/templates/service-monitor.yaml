{{- with .Values.serviceMonitor }}
{{- if .enabled }}
apiVersion: monitoring.coreos.com/v1
kind: ServiceMonitor
metadata: {name: {{ $.Release.Name }}, labels: {{ merge (include "lakeport.labels" $ | fromYaml) .labels | toJson }}}
spec:
  selector: {matchLabels: {{ include "lakeport.labels" $ }}}
  endpoints:
    - port: node
      path: /_lakeport/metrics
      scheme: {{ include "lakeport.scheme" $ }}
      tlsConfig: {{ toJson .tlsConfig }}
      authorization: {credentials: {name: {{ required "set serviceMonitor.existingSecret" .existingSecret | quote }}, key: token}}
      # The alert rules expect this name.
      relabelings: [{targetLabel: job, replacement: lakeport}]
{{- end }}
{{- end }}
