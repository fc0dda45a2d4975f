apiVersion: policy/v1
kind: PodDisruptionBudget
metadata: {name: {{ .Release.Name }}, labels: {{ include "lakeport.labels" . }}}
spec:
  maxUnavailable: 1
  selector: {matchLabels: {{ include "lakeport.labels" . }}}
