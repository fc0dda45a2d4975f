{{- $secret := required "set existingSecret to a Secret with rootUser, rootPassword and joinSecret" .Values.existingSecret }}
{{- $scheme := include "lakeport.scheme" . }}
{{- $public := .Values.public | default dict }}
{{- $certificates := dict }}
{{- range $name, $secret := dict "certs" .Values.tls.existingSecret "public-certs" (and $public.enabled $public.tlsSecret) }}
{{- if $secret }}
{{- $_ := set $certificates $name $secret }}
{{- end }}
{{- end }}
{{- $drives := untilStep 1 (add1 .Values.drives.count | int) 1 }}
{{- $stateClass := ternary .Values.drives.storageClass "" (not .Values.state.useDefaultStorageClass) | default "" }}
{{- $installed := dict }}
{{- range (lookup "apps/v1" "StatefulSet" .Release.Namespace "").items }}
{{- $labels := .metadata.labels | default dict }}
{{- if and (hasKey $labels "lakeport/set") (eq (get $labels "app.kubernetes.io/instance") $.Release.Name) }}
{{- $claims := .spec.volumeClaimTemplates }}
{{- $stateClass = get (first $claims).spec "storageClassName" }}
{{- $values := dict "drives.count" (len (rest $claims)) "drives.storageClass" (get (last $claims).spec "storageClassName") "state.storageClass" $stateClass }}
{{- $_ := set $installed .metadata.name (dict "replicas" .spec.replicas "values" $values) }}
{{- end }}
{{- end }}
{{- $stateClass = .Values.state.storageClass | default $stateClass }}
{{- $sets := list }}
{{- $urls := list }}
{{- range .Values.zones | default (list (dict "name" "" "replicas" .Values.replicas)) }}
{{- $name := printf "%s-%v" $.Release.Name .name | trimSuffix "-" }}
{{- $count := required "each zone needs replicas" .replicas | int }}
{{- $sets = append $sets (dict "name" $name "zone" (toString .name) "replicas" $count "stateClass" $stateClass) }}
{{- range $pod := until $count }}
{{- range $drives }}
{{- $host := printf "%s-%d.%s-nodes.%s.svc.%s" $name $pod $.Release.Name $.Release.Namespace $.Values.clusterDomain }}
{{- $urls = append $urls (printf "%s://%s:9000/data/d%d" $scheme $host .) }}
{{- end }}
{{- end }}
{{- end }}
{{- include "lakeport.checkVolumes" (dict "sets" $sets "installed" $installed "drives" .Values.drives) }}
{{- range $sets }}
{{- $labels := merge (dict "lakeport/set" .name) (include "lakeport.labels" $ | fromYaml) | toJson }}
---
apiVersion: apps/v1
kind: StatefulSet
metadata: {name: {{ .name }}, labels: {{ $labels }}}
spec:
  serviceName: {{ $.Release.Name }}-nodes
  replicas: {{ .replicas }}
  # A new cluster forms only when all its nodes run.
  podManagementPolicy: Parallel
  # That one node is ready does not mean that the next may stop.
  updateStrategy: {type: OnDelete}
  selector: {matchLabels: {{ $labels }}}
  template:
    metadata: {labels: {{ $labels }}}
    spec:
      automountServiceAccountToken: false
      enableServiceLinks: false
      terminationGracePeriodSeconds: 360
      imagePullSecrets: {{ toJson $.Values.image.pullSecrets }}
      tolerations: {{ toJson $.Values.tolerations }}
      nodeSelector: {{ merge (ternary (dict) (dict $.Values.zoneLabel .zone) (empty .zone)) $.Values.nodeSelector | toJson }}
      {{- if $.Values.onePodPerMachine }}
      affinity:
        podAntiAffinity:
          requiredDuringSchedulingIgnoredDuringExecution:
            - topologyKey: kubernetes.io/hostname
              labelSelector: {matchLabels: {{ include "lakeport.labels" $ }}}
      {{- end }}
      securityContext:
        runAsNonRoot: true
        runAsUser: 10001
        runAsGroup: 10001
        fsGroup: 10001
        fsGroupChangePolicy: OnRootMismatch
        seccompProfile: {{ toJson $.Values.seccompProfile }}
      containers:
        - name: lakeport
          image: "{{ $.Values.image.repository }}:{{ $.Values.image.tag | default $.Chart.AppVersion }}"
          args:
            - server
            - --address=:9000
            - --kms-key-file=/var/lib/lakeport/keys/master.keys
            {{- with .zone }}
            - --zone={{ . }}
            {{- end }}
            {{- if $public.enabled }}
            - --public-address=:9443
            {{- end }}
            {{- range $name, $_ := $certificates }}
            - --{{ $name }}-dir=/etc/lakeport/{{ $name }}
            {{- end }}
            {{- range $urls }}
            - {{ . }}
            {{- end }}
          env:
            - {name: LAKEPORT_STATE_DIR, value: /var/lib/lakeport}
            - {name: LAKEPORT_KMS_DEFAULT_KEY_FILE, value: /var/lib/lakeport/keys/master.keys}
            {{- range $name, $key := dict "ROOT_USER" "rootUser" "ROOT_PASSWORD" "rootPassword" "JOIN_SECRET" "joinSecret" }}
            - {name: LAKEPORT_{{ $name }}, valueFrom: {secretKeyRef: {name: {{ quote $secret }}, key: {{ $key }}}}}
            {{- end }}
            {{- range $.Values.extraEnv }}
            - {{ toJson . }}
            {{- end }}
          ports:
            - {name: api, containerPort: 9000}
            - {name: console, containerPort: 9001}
            - {name: cluster, containerPort: 9010}
            {{- if $public.enabled }}
            - {name: public, containerPort: 9443}
            {{- end }}
          startupProbe:
            httpGet: {scheme: {{ upper $scheme }}, port: api, path: /_lakeport/health/live}
            timeoutSeconds: 5
            failureThreshold: 180
          livenessProbe:
            httpGet: {scheme: {{ upper $scheme }}, port: api, path: /_lakeport/health/live}
            timeoutSeconds: 5
            failureThreshold: 12
          readinessProbe:
            httpGet: {scheme: {{ upper $scheme }}, port: api, path: /_lakeport/health/ready}
            timeoutSeconds: 2
            periodSeconds: 2
          resources: {{ toJson $.Values.resources }}
          securityContext: {allowPrivilegeEscalation: false, readOnlyRootFilesystem: true, capabilities: {drop: [ALL]}}
          volumeMounts:
            - {name: state, mountPath: /var/lib/lakeport}
            - {name: tmp, mountPath: /tmp}
            {{- range $drives }}
            - {name: d{{ . }}, mountPath: /data/d{{ . }}}
            {{- end }}
            {{- range $name, $_ := $certificates }}
            - {name: {{ $name }}, mountPath: /etc/lakeport/{{ $name }}, readOnly: true}
            {{- end }}
      volumes:
        - {name: tmp, emptyDir: {}}
        {{- range $name, $_ := $certificates }}
        - name: {{ $name }}
          secret:
            secretName: {{ quote . }}
            items: [{key: tls.crt, path: public.crt}, {key: tls.key, path: private.key}]
        {{- end }}
  volumeClaimTemplates:
    - metadata: {name: state}
      spec: {{- include "lakeport.claim" (dict "size" $.Values.state.size "storageClass" .stateClass) | nindent 8 }}
    {{- range $drives }}
    - metadata: {name: d{{ . }}}
      spec: {{- include "lakeport.claim" $.Values.drives | nindent 8 }}
    {{- end }}
{{- end }}
