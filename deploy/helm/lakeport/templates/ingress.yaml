{{- with .Values.ingress }}
{{- if .enabled }}
{{- $routes := list (dict "host" (required "set ingress.host to the name that clients use" .host) "service" $.Release.Name "port" "api") }}
{{- if .consoleHost }}
{{- if eq .host .consoleHost }}
{{- fail "give ingress.consoleHost another name than ingress.host: each needs all paths of its host" }}
{{- end }}
{{- $routes = append $routes (dict "host" .consoleHost "service" (printf "%s-console" $.Release.Name) "port" "console") }}
{{- end }}
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata:
  name: {{ $.Release.Name }}
  labels: {{ include "lakeport.labels" $ }}
  annotations: {{ include "lakeport.ingressAnnotations" (dict "scheme" (include "lakeport.scheme" $) "own" .annotations) }}
spec:
  {{- with .className }}
  ingressClassName: {{ quote . }}
  {{- end }}
  {{- if .tlsSecret }}
  tls: [{secretName: {{ quote .tlsSecret }}, hosts: {{ list .host .consoleHost | compact | toJson }}}]
  {{- end }}
  rules:
    {{- range $routes }}
    - host: {{ quote .host }}
      http:
        paths: [{path: /, pathType: Prefix, backend: {service: {name: {{ .service }}, port: {name: {{ .port }}}}}}]
    {{- end }}
{{- end }}
{{- end }}
