{{- $values := .Values.gateway | default dict -}}
{{- if $values.enabled -}}
{{- $config := deepCopy ($values.config | default dict) -}}
{{- include "ordo.reserved" (list "gateway.config" $config "cluster" "credentials" "http" "http_tls" "state") -}}
{{- if not (or $config.listen $config.send $config.stage) -}}
{{- fail "with gateway.enabled, set at least one of gateway.config.listen, send and stage" -}}
{{- end -}}
{{- $port := 9120 -}}
{{- $_ := set $config "http" (printf "0.0.0.0:%d" $port) -}}
{{- /* It has only the list of refusals. A claim for that would keep the pod of a lost machine from being replaced. */ -}}
{{- $_ := set $config "state" "/tmp/gateway" -}}

{{- $tls := .Values.tls.enabled -}}
{{- $ca := "/etc/ordo-tls/ca.crt" -}}
{{- $secret := dig "secretName" "ordo-gateway" $values -}}
{{- $own := dict "certificate" (printf "/etc/ordo-secrets/%s/tls.crt" $secret) "key" (printf "/etc/ordo-secrets/%s/tls.key" $secret) -}}
{{- $secrets := list -}}
{{- if $tls -}}
{{- $secrets = list $secret $values.tokenSecret -}}
{{- $identity := $own -}}
{{- with $values.tokenSecret -}}
{{- $identity = dict "token_file" (printf "/etc/ordo-secrets/%s/token" .) -}}
{{- end -}}
{{- $_ := set $config "credentials" (merge (dict "ca" $ca) $identity) -}}
{{- $_ := set $config "http_tls" $own -}}
{{- else if $values.tokenSecret -}}
{{- fail "a token is not sent in plaintext; set tls.enabled=true or remove gateway.tokenSecret" -}}
{{- else if not (hasKey $config "allow_plaintext") -}}
{{- $_ := set $config "allow_plaintext" true -}}
{{- end -}}

{{- $plaintext := "gateway.config.%s[%d] allows plaintext; require TLS in its `tls`, or set gateway.config.allow_plaintext=true" -}}
{{- $ports := list -}}
{{- $taken := list $port -}}
{{- range $index, $listener := $config.listen -}}
{{- $number := regexReplaceAll "^(0\\.0\\.0\\.0|\\[::\\]):([1-9][0-9]*)$|.*" .address "${2}" | atoi -}}
{{- if or (lt $number 1024) (gt $number 65535) (has $number $taken) -}}
{{- fail (printf "gateway.config.listen[%d].address is %q; it must be 0.0.0.0:PORT, with a port of its own from 1024 to 65535 other than %d" $index .address $port) -}}
{{- end -}}
{{- $taken = append $taken $number -}}
{{- $ports = append $ports (dict "name" (printf "mllp-%d" $number) "port" $number) -}}
{{- $table := .tls | default dict -}}
{{- $mode := $table.mode | default (ternary "required" "off" (or $tls (hasKey $table "certificate"))) -}}
{{- if and (ne $mode "required") (not $config.allow_plaintext) -}}
{{- fail (printf $plaintext "listen" $index) -}}
{{- end -}}
{{- if and $tls (ne $mode "off") -}}
{{- if not (or $table.fingerprints (eq (dig "client_certificate" "" $table) "off")) -}}
{{- $table = merge $table (dict "ca" $ca) -}}
{{- end -}}
{{- $_ := set $listener "tls" (merge $table $own) -}}
{{- end -}}
{{- end -}}
{{- range $index, $receiver := $config.send -}}
{{- if and $receiver.address (not $receiver.tls) (not $config.allow_plaintext) -}}
{{- fail (printf $plaintext "send" $index) -}}
{{- end -}}
{{- end -}}

{{- $replicas := dig "replicas" 2 $values | int -}}
{{- /* A gateway with a configuration that it refuses replaces none that works. */ -}}
{{- $strategy := dict "type" "RollingUpdate" "rollingUpdate" (dict "maxSurge" 1 "maxUnavailable" 0) -}}
{{- if eq $replicas 1 -}}
{{- $strategy = dict "type" "Recreate" -}}
{{- end -}}
{{- /* A new gateway may be ready until it finds that it lacks a role. */ -}}
{{- $spec := dict "replicas" $replicas "strategy" $strategy "minReadySeconds" 15 -}}
{{- $selector := dict "matchLabels" (include "ordo.selector" (list . "gateway") | fromYaml) -}}
{{- $term := dict "topologyKey" .Values.antiAffinity.topologyKey "labelSelector" $selector -}}
{{- $apart := dict "preferredDuringSchedulingIgnoredDuringExecution" (list (dict "weight" 100 "podAffinityTerm" $term)) -}}
{{- /* A gateway stops within its shutdown_ms, which is at most 10 minutes. */ -}}
{{- $pod := dict "affinity" (dict "podAntiAffinity" $apart) "terminationGracePeriodSeconds" 660 -}}
{{ include "ordo.server" (dict "root" . "component" "gateway" "command" "gateway" "config" $config "secrets" $secrets
    "port" $port "https" $tls "ports" $ports "spec" $spec "pod" $pod) }}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: {{ include "ordo.name" . }}-gateway
  labels: {{- include "ordo.labels" (list . "gateway") | nindent 4 }}
spec:
  maxUnavailable: 1
  unhealthyPodEvictionPolicy: AlwaysAllow
  selector: {{- toYaml $selector | nindent 4 }}
{{- end }}
