{{- with .Values.ingress }}
{{- if .enabled }}
{{- $routes := list (dict "host" (required "set ingress.host to the name that clients use" .host) "service" $.Release.Name "port" "api") }}
{{- if .consoleHost }}
{{- if eq .host .consoleHost }}
{{- fail "give ingress.consoleHost another name than ingress.host: each needs all paths of its host" }}
{{- end }}
{{- $routes = append $routes (dict "host" .consoleHost "service" (printf "%s-console" $.Release.Name) "port" "console") }}
{{- end }}
{{- /* By default, ingress-nginx buffers uploads and refuses those over 1 MiB. Other controllers ignore these. */}}
{{- $annotations := dict }}
{{- range $name, $value := dict "proxy-body-size" "0" "proxy-request-buffering" "off" "proxy-buffer-size" "16k" "proxy-read-timeout" "3600" "proxy-send-timeout" "3600" "proxy-next-upstream" "off" "enable-access-log" "false" "backend-protocol" (include "lakeport.scheme" $ | upper) }}
{{- $_ := set $annotations (print "nginx.ingress.kubernetes.io/" $name) $value }}
{{- end }}
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata:
  name: {{ $.Release.Name }}
  labels: {{ include "lakeport.labels" $ }}
  annotations: {{ mergeOverwrite $annotations (.annotations | default dict) | toJson }}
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
