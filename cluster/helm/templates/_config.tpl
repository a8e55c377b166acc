{{/* The entries of a dict in TOML, as a JSON list of `KEY = VALUE`. Null is what `--set KEY=null` may leave behind. */}}
{{- define "ordo.entries" -}}
{{- $entries := list }}
{{- range $key, $value := . }}
{{- if not (kindIs "invalid" $value) }}
{{- $key = ternary $key (toJson $key) (regexMatch "^\\w+$" $key) }}
{{- $entries = append $entries (printf "%s = %s" $key (include "ordo.value" $value)) }}
{{- end }}
{{- end }}
{{- toJson $entries }}
{{- end -}}

{{/* Any value in TOML, with inline tables. Helm's toToml would write the whole numbers of a values file as floats. */}}
{{- define "ordo.value" -}}
{{- if kindIs "map" . -}}
{ {{ include "ordo.entries" . | fromJsonArray | join ", " }} }
{{- else if kindIs "slice" . -}}
[{{ range $index, $item := . }}{{ if $index }}, {{ end }}{{ include "ordo.value" $item }}{{ end }}]
{{- else }}
{{- toJson . }}
{{- end }}
{{- end -}}

{{/* The table [access.oidc], as JSON. Takes .Values.access. */}}
{{- define "ordo.oidc" -}}
{{- $oidc := deepCopy (.oidc | default dict) }}
{{- if or $oidc .oidcCaSecret .oidcJwksSecret }}
{{- $_ := required "access.oidc.issuer is empty; set it to the identity provider's URL" $oidc.issuer }}
{{- $_ := required "access.oidc.audience is empty; set it to the console's client id" $oidc.audience }}
{{- if eq .mode "off" }}
{{- fail "access.oidc has no effect while access.mode is \"off\"; set that to \"log\" or \"required\"" }}
{{- else if and .oidcCaSecret .oidcJwksSecret }}
{{- fail "set only one of access.oidcCaSecret and access.oidcJwksSecret, with which the provider is not contacted" }}
{{- else if .oidcCaSecret }}
{{- $_ := set $oidc "ca" "/etc/ordo-oidc/ca.crt" }}
{{- else if .oidcJwksSecret }}
{{- $_ := set $oidc "jwks_file" "/etc/ordo-oidc/jwks.json" }}
{{- end }}
{{- end }}
{{- toJson $oidc }}
{{- end -}}

{{/* node.toml without [[peers]]. The node's id, certificate and key come from its environment. */}}
{{- define "ordo.settings" -}}
{{- $given := deepCopy (.Values.config | default dict) }}
{{- include "ordo.reserved" (list "config" $given "node_id" "data_dir" "public" "peer" "http" "peers") }}
{{- include "ordo.reserved" (list "config.tls" ($given.tls | default dict) "certificate" "key") }}
{{- if eq (dig "tls" "http" "client_certificate" "" $given | toString) "required" }}
{{- fail "config.tls.http.client_certificate is \"required\", but the probes of Kubernetes have no certificate" }}
{{- else if regexMatch "^/(tmp|var/lib/ordo)(/|$)" (dig "backup" "to" "" $given | toString) }}
{{- fail (printf "config.backup.to is %q, which is lost with the pod or its volume; use backup.to, or a share in extraVolumes" $given.backup.to) }}
{{- end }}
{{- /* The data is below the root of the volume, which may have a lost+found. */}}
{{- $settings := dict "data_dir" "/var/lib/ordo/data" "public" "0.0.0.0:7400" "peer" "0.0.0.0:7401" "http" "0.0.0.0:7402" }}
{{- if .Values.tls.enabled }}
{{- $_ := set $settings "tls" (dict "ca" "/etc/ordo-tls/ca.crt") }}
{{- with .Values.tls.deniedSerials }}
{{- $_ := set $settings.tls "public" (dict "denied_serials" .) }}
{{- $_ := set $settings.tls "peer" (dict "denied_serials" .) }}
{{- end }}
{{- else if .Values.tls.deniedSerials }}
{{- fail "tls.deniedSerials has no effect without TLS; set tls.enabled=true or remove them" }}
{{- else if eq .Values.access.mode "off" }}
{{- $_ := set $settings "allow_plaintext" true }}
{{- else }}
{{- fail (printf "access.mode is %q, but the first admin's certificate needs TLS; set tls.enabled=true or access.mode=off" .Values.access.mode) }}
{{- end }}
{{- $_ := set $settings "access" (dict "mode" .Values.access.mode) }}
{{- if ne .Values.access.mode "off" }}
{{- $_ := set $settings.access "admin_certificate_name" .Values.access.adminCertificateName }}
{{- end }}
{{- with include "ordo.oidc" .Values.access | fromJson }}
{{- $_ := set $settings.access "oidc" . }}
{{- end }}
{{- range $name, $table := pick .Values "limits" "raft" "backup" }}
{{- if $table }}
{{- $_ := set $settings $name (deepCopy $table) }}
{{- end }}
{{- end }}
{{- with .Values.backup }}
{{- $_ := required "backup.to is empty; set it to s3://BUCKET/PREFIX" .to }}
{{- if eq (empty $.Values.backupSecrets.credentialsFile) (empty $.Values.backupSecrets.credentials) }}
{{- fail "with backup.to, set exactly one of backupSecrets.credentialsFile and backupSecrets.credentials to the name of a secret" }}
{{- end }}
{{- $s3 := deepCopy (.s3 | default dict) }}
{{- if $.Values.backupSecrets.credentialsFile }}
{{- $_ := set $s3 "credentials_file" "/etc/ordo-s3-credentials/credentials" }}
{{- end }}
{{- if $.Values.backupSecrets.ca }}
{{- $_ := set $s3 "ca" "/etc/ordo-s3/ca.crt" }}
{{- end }}
{{- $_ := set $settings.backup "s3" $s3 }}
{{- end }}
{{- mergeOverwrite $settings $given | include "ordo.entries" | fromJsonArray | join "\n" }}
{{- end -}}

{{/* Fails if the values set a key that belongs to the chart. Takes (list PATH TABLE KEY...). */}}
{{- define "ordo.reserved" -}}
{{- range slice . 2 }}
{{- if hasKey (index $ 1) . }}
{{- fail (printf "the chart sets %s.%s; remove it" (first $) .) }}
{{- end }}
{{- end }}
{{- end -}}
