{{- /* With --reuse-values, a release of an older chart has none of these defaults. */}}
{{- $public := .Values.public | default dict }}
{{- $service := merge (dict) ($public.service | default dict) (dict "type" "ClusterIP" "port" 443 "annotations" dict) }}
{{- $ingress := $public.ingress | default dict }}
{{- $labels := include "lakeport.labels" . }}
{{- if $public.enabled }}
{{- $isProtected := or $public.tlsSecret .Values.tls.existingSecret }}
{{- range .Values.extraEnv }}
{{- if and (eq (toString .name) "LAKEPORT_TRUSTED_PROXIES") (or .value .valueFrom) }}
{{- $isProtected = true }}
{{- end }}
{{- end }}
{{- if not $isProtected }}
{{- fail "the public listener has no TLS, so recipients' tokens and data would cross the network in plaintext. Set public.tlsSecret; or, if an Ingress or a load balancer terminates TLS, put its addresses into LAKEPORT_TRUSTED_PROXIES in extraEnv" }}
{{- end }}
apiVersion: v1
kind: Service
metadata: {name: {{ .Release.Name }}-public, labels: {{ $labels }}, annotations: {{ toJson $service.annotations }}}
spec:
  type: {{ $service.type }}
  {{- if ne $service.type "ClusterIP" }}
  # Keeps the client's address, for the address ranges of recipients and the audit log.
  externalTrafficPolicy: Local
  {{- end }}
  selector: {{ $labels }}
  ports: [{name: public, port: {{ $service.port }}, targetPort: public}]
{{- if $ingress.host }}
{{- if and (.Values.ingress).enabled (has $ingress.host (list (.Values.ingress).host (.Values.ingress).consoleHost)) }}
{{- fail "give public.ingress.host a name of its own: each Ingress needs all paths of its host" }}
{{- end }}
{{- $scheme := ternary (include "lakeport.scheme" .) "https" (empty $public.tlsSecret) }}
---
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata:
  name: {{ .Release.Name }}-public
  labels: {{ $labels }}
  annotations: {{ include "lakeport.ingressAnnotations" (dict "scheme" $scheme "own" $ingress.annotations) }}
spec:
  {{- with $ingress.className }}
  ingressClassName: {{ quote . }}
  {{- end }}
  tls: [{secretName: {{ required "set public.ingress.tlsSecret: recipients need TLS" $ingress.tlsSecret | quote }}, hosts: [{{ quote $ingress.host }}]}]
  rules:
    - host: {{ quote $ingress.host }}
      http:
        paths: [{path: /, pathType: Prefix, backend: {service: {name: {{ .Release.Name }}-public, port: {name: public}}}}]
{{- end }}
{{- else if $ingress.host }}
{{- fail "public.ingress.host needs public.enabled=true" }}
{{- end }}
