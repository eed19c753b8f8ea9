{{- define "labels" -}}
app.kubernetes.io/name: vault
app.kubernetes.io/instance: {{ .Release.Name }}
{{- end }}

{{- define "server" -}}
{{ include "labels" . }}
component: server
{{- end }}

{{- define "image" -}}
{{ .Values.image.repository }}:{{ .Values.image.tag | default .Chart.AppVersion }}
{{- end }}

{{- define "claim" -}}
accessModes: [ReadWriteOnce]
{{- with .storageClass }}
storageClassName: {{ . }}
{{- end }}
resources: { requests: { storage: {{ .size }} } }
{{- end }}

{{- /* The bytes of a quantity such as 10Gi. */}}
{{- define "bytes" -}}
{{- $units := dict "" 1 "k" 1e3 "M" 1e6 "G" 1e9 "T" 1e12 "Ki" 1024 "Mi" 1048576 "Gi" 1073741824 "Ti" 1099511627776 }}
{{- $unit := regexFind "[A-Za-z]*$" (toString .) }}
{{- $bytes := mulf (trimSuffix $unit (toString .)) (get $units $unit) | int64 }}
{{- if lt $bytes 1048576 }}
{{- fail (printf "%v is not the size of a volume, such as 10Gi" .) }}
{{- end }}
{{- $bytes }}
{{- end }}

{{- /* The number of a user or a group; empty for `auto`. Unlike toString, toJson prints a large number without an exponent. */}}
{{- define "id" -}}
{{- $id := toJson . | trimAll "\"" }}
{{- if regexMatch "^[0-9]+$" $id }}
{{- $id }}
{{- else if ne $id "auto" }}
{{- fail (printf "uid and gid must be numbers or auto, not %s" $id) }}
{{- end }}
{{- end }}

{{- define "pod" -}}
runAsNonRoot: true
{{- with include "id" (dig "uid" 100 .Values.AsMap) }}
runAsUser: {{ . }}
{{- end }}
{{- with include "id" (dig "gid" 1000 .Values.AsMap) }}
runAsGroup: {{ . }}
fsGroup: {{ . }}
{{- end }}
fsGroupChangePolicy: OnRootMismatch
seccompProfile: { type: RuntimeDefault }
{{- end }}

{{- define "container" -}}
allowPrivilegeEscalation: false
readOnlyRootFilesystem: true
capabilities: { drop: [ALL] }
{{- end }}

{{- /* Not empty if the cluster initialises itself. */}}
{{- define "initializes" -}}
{{- $enabled := toString (dig "initialize" "enabled" "auto" .Values.AsMap) }}
{{- $disabled := "(?m)^\\s*seal\\s[^}#]*\\bdisabled\\s*=\\s*\"?true" }}
{{- $config := regexReplaceAll $disabled (.Values.config | default "") "" }}
{{- $seals := regexFindAll "(?m)^\\s*seal\\s+\"?\\w+" $config -1 | join "\n" }}
{{- $unseals := regexReplaceAll "seal\\s+\"?shamir" $seals "" | trim }}
{{- if not (has $enabled (list "auto" "true" "false")) }}
{{- fail "initialize.enabled must be auto, true or false" }}
{{- else if and (eq $enabled "true") (not .Values.serviceAccount.reviewsTokens) }}
{{- fail "initialize.enabled needs serviceAccount.reviewsTokens: nobody could log in to the new cluster" }}
{{- else if or (eq $enabled "true") (and (eq $enabled "auto") $unseals .Values.serviceAccount.reviewsTokens) -}}
true
{{- end }}
{{- end }}

{{- /*
A rolling update begins with the last pod, and ignores both the disruption budget and earlier pods that are down. So this refuses an
upgrade whose first restart of a ready pod would end the quorum. Pods that are down after that one are repaired first, and a cluster
without a quorum has nothing to lose.
*/}}
{{- define "updateStrategy" -}}
{{- $strategy := .Values.updateStrategy | default "RollingUpdate" }}
{{- if not (has $strategy (list "RollingUpdate" "OnDelete")) }}
{{- fail "updateStrategy must be RollingUpdate or OnDelete" }}
{{- end }}
{{- $count := dig "spec" "replicas" 0 (lookup "apps/v1" "StatefulSet" .Release.Namespace .Release.Name | default dict) | int }}
{{- $ready := 0 }}
{{- $down := list }}
{{- $blocking := list }}
{{- range until $count }}
{{- $name := printf "%s-%d" $.Release.Name . }}
{{- $pod := lookup "v1" "Pod" $.Release.Namespace $name | default dict }}
{{- $isReady := false }}
{{- range dig "status" "conditions" list $pod }}
{{- $isReady = or $isReady (and (eq .type "Ready") (eq .status "True")) }}
{{- end }}
{{- if and $isReady (not (dig "metadata" "deletionTimestamp" "" $pod)) }}
{{- $ready = add1 $ready }}
{{- $blocking = $down }}
{{- else }}
{{- $down = append $down $name }}
{{- end }}
{{- end }}
{{- $quorum := add1 (div $count 2) }}
{{- if and (eq $strategy "RollingUpdate") $blocking (ge $ready $quorum) (le (sub $count (len $blocking)) $quorum) }}
{{- fail (printf "not ready: %s. A rolling update would restart another pod and lose the quorum: repair these pods first, or set updateStrategy=OnDelete and delete the pods yourself" (join ", " $blocking)) }}
{{- end }}
{{- $strategy }}
{{- end }}

{{- /* Prints a warning for each value that the defaults lack. An empty default, and `resources`, take any keys. */}}
{{- define "unknownValues" -}}
{{- range $key, $value := .values }}
{{- $default := get $.defaults $key }}
{{- if not (hasKey $.defaults $key) }}
WARNING: the chart has no value {{ $.prefix }}{{ $key }}, and ignores it.
{{- else if and (kindIs "map" $value) (kindIs "map" $default) $default (ne $key "resources") }}
{{- include "unknownValues" (dict "values" $value "defaults" $default "prefix" (printf "%s%s." $.prefix $key)) }}
{{- end }}
{{- end }}
{{- end }}
