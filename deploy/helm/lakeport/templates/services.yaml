{{- $labels := include "lakeport.labels" . }}
apiVersion: v1
kind: Service
metadata: {name: {{ .Release.Name }}, labels: {{ $labels }}, annotations: {{ toJson .Values.service.annotations }}}
spec:
  type: {{ .Values.service.type }}
  {{- if ne .Values.service.type "ClusterIP" }}
  # Keeps the client's address, for policies and the audit log.
  externalTrafficPolicy: Local
  {{- end }}
  selector: {{ $labels }}
  ports: [{name: api, port: {{ .Values.service.port }}, targetPort: api}]
---
apiVersion: v1
kind: Service
metadata: {name: {{ .Release.Name }}-console, labels: {{ $labels }}}
spec:
  selector: {{ $labels }}
  ports: [{name: console, port: 9001, targetPort: console}]
---
apiVersion: v1
kind: Service
metadata: {name: {{ .Release.Name }}-nodes, labels: {{ $labels }}}
spec:
  clusterIP: None
  # Nodes become ready only after they have found each other.
  publishNotReadyAddresses: true
  selector: {{ $labels }}
  ports: [{name: node, port: 9000, targetPort: api}, {name: cluster, port: 9010, targetPort: cluster}]
