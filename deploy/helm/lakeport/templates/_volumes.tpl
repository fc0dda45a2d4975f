{{- /* Fails if the StatefulSets `sets` would not use the volumes of those that are `installed`. Kubernetes itself refuses another size. */}}
{{- define "lakeport.checkVolumes" }}
{{- $left := deepCopy .installed }}
{{- $keepsNodes := empty .installed }}
{{- $addsSet := false }}
{{- range $set := .sets }}
{{- $_ := unset $left .name }}
{{- with get $.installed .name }}
{{- $keepsNodes = or $keepsNodes (gt $set.replicas 0) }}
{{- $wanted := dict "drives.count" (int $.drives.count) "drives.storageClass" ($.drives.storageClass | default "") "state.storageClass" $set.stateClass }}
{{- range $key, $value := .values }}
{{- if ne (toString $value) (toString (get $wanted $key)) }}
{{- fail (printf "the volumes of %s cannot change. Set %s to %s again; to grow, raise replicas" $set.name $key (toJson $value)) }}
{{- end }}
{{- end }}
{{- else }}
{{- $addsSet = true }}
{{- end }}
{{- end }}
{{- if and $addsSet (not $keepsNodes) }}
{{- fail (printf "this upgrade would replace the volumes of %s with empty ones. Keep `zones` as it was; for other zones, install a second release and copy the data" (keys .installed | sortAlpha | join ", ")) }}
{{- end }}
{{- range $name, $set := $left }}
{{- if $set.replicas }}
{{- fail (printf "this upgrade would abandon the volumes of %s. Keep its entry in `zones`; to remove a zone, first drain its nodes and upgrade with its replicas at 0" $name) }}
{{- end }}
{{- end }}
{{- end }}
