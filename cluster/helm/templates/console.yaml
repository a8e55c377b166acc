{{- $values := .Values.console | default dict -}}
{{- if $values.enabled -}}
{{- $config := deepCopy ($values.config | default dict) -}}
{{- include "ordo.reserved" (list "console.config" $config "cluster" "credentials" "listen" "tls") -}}
{{- if and $config.oidc (not (and $config.public_url .Values.access.oidc)) -}}
{{- fail "console.config.oidc needs console.config.public_url, and the same provider in access.oidc" -}}
{{- end -}}
{{- $port := 7480 -}}
{{- $_ := set $config "listen" (printf "0.0.0.0:%d" $port) -}}
{{- $host := printf "%s-console.%s.svc.%s" (include "ordo.name" .) .Release.Namespace .Values.clusterDomain -}}
{{- $defaults := dict "allowed_hosts" (list $host) "allow_plaintext" (not .Values.tls.enabled) -}}
{{- range $key, $value := $defaults -}}
{{- $_ := set $config $key (dig $key $value $config) -}}
{{- end -}}

{{- $secret := "" -}}
{{- if .Values.tls.enabled -}}
{{- $_ := set $config "credentials" (dict "ca" "/etc/ordo-tls/ca.crt") -}}
{{- $secret = dig "secretName" "ordo-console" $values -}}
{{- end -}}
{{- with $secret -}}
{{- $_ := set $config "tls" (dict "certificate" (printf "/etc/ordo-secrets/%s/tls.crt" .) "key" (printf "/etc/ordo-secrets/%s/tls.key" .)) -}}
{{- end -}}
{{- $scheme := $config.public_url | default (ternary "http:" "https:" (empty $secret)) -}}
{{- if not (or (hasPrefix "https:" $scheme) $config.allow_plaintext) -}}
{{- fail "browsers would reach the console in plaintext; set console.config.public_url to an https URL, or console.config.allow_plaintext=true" -}}
{{- end -}}

{{- $ports := list (dict "name" (ternary "http" "https" (empty $secret)) "port" (dig "servicePort" $port $values | int) "targetPort" "http") -}}
{{- /* Not as login_token_file, which the check before an upgrade would miss while the secret does not exist yet. */ -}}
{{- $token := include "ordo.consoleToken" . -}}
{{- $env := ternary list (list (dict "name" "STATE_DIRECTORY" "value" (printf "/etc/ordo-secrets/%s" $token))) (empty $token) -}}
{{- /* One replica, because sessions are in its memory. */ -}}
{{ include "ordo.server" (dict "root" . "component" "console" "command" "web" "config" $config "secrets" (list $secret $token) "env" $env
    "port" $port "https" (ne $secret "") "ports" $ports "spec" (dict "replicas" 1)) }}
{{- end }}
